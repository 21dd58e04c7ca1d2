/** A key-value store in the replicated state, for benchmarks and consistency tests. Disabled by default. */
import { precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { BENCH_LIMITS } from "../../model/cluster/bench.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, propose, readState } from "../context.ts";

function isEnabled(view: View): boolean {
  return view.cluster?.settings["bench.enabled"] === "true";
}

function throwDisabled(): never {
  throw precondition("bench-disabled", "roost.v1.BenchService is disabled", "enable it with `roost settings set bench.enabled true`");
}

function validateEntry(key: string, value: Uint8Array): void {
  const violations: Violation[] = [];
  const keyBytes = Buffer.byteLength(key);
  if (keyBytes === 0 || keyBytes > BENCH_LIMITS.keyBytes)
    violations.push({ field: "key", message: `expected 1 to ${BENCH_LIMITS.keyBytes} bytes, not ${keyBytes}` });
  // Decoding replaces bytes that are not UTF-8 by this character, so different keys would become the same.
  if (key.includes("\u{fffd}")) violations.push({ field: "key", message: "expected UTF-8 without U+FFFD" });
  if (value.length > BENCH_LIMITS.valueBytes)
    violations.push({ field: "value", message: `expected at most ${BENCH_LIMITS.valueBytes} bytes, not ${value.length}` });
  throwIfInvalid(violations);
}

const EMPTY_BYTES = new Uint8Array(0);

export const benchService: ApiHandlers<"BenchService"> = {
  async Put(request, context) {
    validateEntry(request.key, request.value);
    // This node's view may predate the setting being enabled. While it is disabled, nothing may reach the log.
    if (!isEnabled(context.store.view())) {
      const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
      if (!isEnabled(view)) throwDisabled();
    }
    const { key, value } = request;
    const result = await propose(context, { type: "bench.put", key, value }, request.requestId);
    return { index: result.index ?? 0 };
  },

  async Get(request, context) {
    validateEntry(request.key, EMPTY_BYTES);
    const { view } = await readState(context, request.stale ? "CONSISTENCY_STALE" : "CONSISTENCY_LINEARIZABLE");
    if (!isEnabled(view)) throwDisabled();
    const row = view.bench.get(request.key);
    if (row === undefined) return { value: Buffer.alloc(0), index: 0, found: false, revision: view.index };
    const { buffer, byteOffset, length } = row.value;
    return { value: Buffer.from(buffer, byteOffset, length), index: row.index, found: true, revision: view.index };
  },
};
