/** How long `--wait` waits. */
import t from "tap";
import { createClient } from "../../src/base/rpc/client.ts";
import { followTask } from "../../src/cli/client/follow-task.ts";
import type { Session } from "../../src/cli/client/session.ts";
import { cliHost } from "../support/api/cli.ts";

const MINUTE_MS = 60_000;
const TIMEOUT = { fault: { kind: "timeout" }, message: /timed out/ };

const host = await cliHost();
t.teardown(() => host.close());
host.files.set("web.yaml", "{name: web, cpus: 1, memory: 64MiB}");
await host.run(["vm", "create", "-f", "web.yaml"]);
using client = createClient({ endpoints: [host.socket] });
const real = (await client.call("TaskService", "GetTask", { task: "t1" }, { timeoutMs: 10_000 })).task!;

/** Follows a copy that takes an hour, and reports its progress each minute. */
function follow(getCopiedBytes: (minute: number) => number, givenTimeoutMs: number | null): Promise<void> {
  let nowMs = 0;
  async function* watch(...[, , , { timeoutMs }]: [unknown, unknown, unknown, { timeoutMs: number }]) {
    for (const endMs = nowMs + timeoutMs; nowMs < endMs; nowMs += MINUTE_MS) {
      const progress = { description: "copying", unit: "bytes", done: getCopiedBytes(nowMs / MINUTE_MS), total: 0, throttlePercent: 0 };
      const outcome = nowMs < 60 * MINUTE_MS ? { state: "running", endedAtMs: 0 } : { state: "done", endedAtMs: nowMs };
      yield { task: { ...real, ...outcome, jobs: [{ ...real.jobs[0], state: "sent", progress }] } };
    }
  }
  const io = { ...host.io, nowMs: () => nowMs, err: () => {} };
  const session = { io, client: { watch }, waitMs: givenTimeoutMs ?? 5 * MINUTE_MS, givenTimeoutMs };
  return followTask(session as unknown as Session, { id: "t1", name: "web" });
}

await t.resolves(
  follow((minute) => 2 ** 40 + minute, null),
  "as long as data is being copied",
);
await t.rejects(
  follow((minute) => Math.min(minute, 20), null),
  TIMEOUT,
  "not once that has stalled",
);
await t.rejects(
  follow((minute) => minute, 10 * MINUTE_MS),
  TIMEOUT,
  "and never beyond --timeout",
);
