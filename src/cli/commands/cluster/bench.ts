/** roost cluster bench: measures how fast this cluster confirms writes, from the user's machine. */
import { randomBytes } from "node:crypto";
import { invalid } from "../../../base/errors.ts";
import { formatBytes, parseBytes } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import type { Io } from "../../io.ts";
import type { Session } from "../../client/session.ts";
import { formatFields } from "../../output/table.ts";
import { parseIntOption } from "../../../base/text/option-values.ts";

/** Writes use only this many keys, because the rows of a benchmark stay in the state. */
const KEYS = 1_000;

interface BenchOptions {
  clients: number;
  seconds: number;
  sizeBytes: number;
  reads: boolean;
}

export function addBenchCommand(cluster: RoostCommand, io: Io): void {
  cluster
    .command("bench")
    .description("measure how fast the cluster confirms writes, or answers linearizable reads; needs the setting bench.enabled")
    .option("--clients <n>", "number of clients at the same time, 1 to 1024", "64")
    .option("--seconds <s>", "seconds to measure, 1 to 600", "5")
    .option("--size <size>", "size of a value, at most 1MiB; a number without a unit is bytes", "100")
    .option("--reads", "linearizable reads instead of writes")
    .sessionAction(async (session, options: { clients: string; seconds: string; size: string; reads?: boolean }) => {
      const plan: BenchOptions = {
        clients: parseIntOption("--clients", options.clients, 1, 1_024),
        seconds: parseIntOption("--seconds", options.seconds, 1, 600),
        sizeBytes: parseValueSize(options.size),
        reads: options.reads === true,
      };
      const result = await measure(session, plan);
      if (session.isStructured) return session.print(result);
      io.out(
        formatFields([
          [plan.reads ? "Reads" : "Writes", `${result.perSecond.toFixed(0)} per second`],
          ["Median", `${result.p50Ms.toFixed(2)} ms`],
          ["99th percentile", `${result.p99Ms.toFixed(2)} ms`],
          ["Slowest", `${result.maxMs.toFixed(2)} ms`],
          ["Values", plan.reads ? "" : formatBytes(plan.sizeBytes)],
          ["Callers", String(plan.clients)],
        ]),
      );
      io.err("This includes the time of the client: a compiled client gets about twice as much from the same cluster.\n");
    });
}

function parseValueSize(text: string): number {
  const parsed = parseBytes(text, "B");
  if (parsed.ok && parsed.value <= 2 ** 20) return parsed.value;
  throw invalid("--size", `expected ${parsed.ok ? "at most 1MiB" : parsed.expected}, not ${JSON.stringify(text)}`);
}

interface Result extends BenchOptions {
  requests: number;
  perSecond: number;
  p50Ms: number;
  p99Ms: number;
  maxMs: number;
}

async function measure(session: Session, plan: BenchOptions): Promise<Result> {
  const { call, io } = session;
  const value = randomBytes(plan.sizeBytes);
  const latenciesMs: number[] = [];
  let next = 0;
  const put = (): Promise<unknown> => call("BenchService", "Put", { key: `bench/${next++ % KEYS}`, value });
  const get = (): Promise<unknown> => call("BenchService", "Get", { key: `bench/${next++ % KEYS}` });
  // Writes something to read, and opens the connection before the measurement.
  for (let i = 0; i < (plan.reads ? 10 : 1); i++) await put();
  next = 0;
  const startedMs = performance.now();
  const endMs = startedMs + plan.seconds * 1_000;
  const caller = async (): Promise<void> => {
    for (let nowMs = performance.now(); nowMs < endMs && !io.signal.aborted;) {
      await (plan.reads ? get() : put());
      const afterMs = performance.now();
      latenciesMs.push(afterMs - nowMs);
      nowMs = afterMs;
    }
  };
  await Promise.all(Array.from({ length: plan.clients }, caller));
  const elapsedMs = performance.now() - startedMs;
  latenciesMs.sort((a, b) => a - b);
  const at = (part: number): number => latenciesMs[Math.min(latenciesMs.length - 1, Math.floor(latenciesMs.length * part))] ?? 0;
  return {
    ...plan,
    requests: latenciesMs.length,
    perSecond: (latenciesMs.length * 1_000) / elapsedMs,
    p50Ms: at(0.5),
    p99Ms: at(0.99),
    maxMs: at(1),
  };
}
