import t from "tap";
import type { Io } from "../../../src/cli/io.ts";
import { formatTaskLine } from "../../../src/cli/output/task.ts";
import type { Task__Output } from "../../../src/gen/roost/v1/task.ts";

function formatStorageTask(text: string, progress: object | null = null): string {
  const jobs = [{ path: "0", name: "start-monitors", state: "sent", node: "", progress }];
  const task = { state: "running", endedAtMs: 0, jobs, waits: [{ path: "0", kind: "storage", text, untilMs: 0 }] };
  return formatTaskLine({ nowMs: () => 0 } as Io, task as Task__Output);
}

t.test("a job that waits for the cluster storage is named once", async (t) => {
  t.equal(formatStorageTask("the monitors have no quorum"), "running: start-monitors: the monitors have no quorum");
  t.equal(formatStorageTask(""), "running: start-monitors");
  const progress = { description: "copied", unit: "percent", done: 40, total: 100 };
  t.equal(formatStorageTask("h1 is catching up", progress), "running: start-monitors (copied: 40%): h1 is catching up");
});
