/** A copy that is cancelled while it runs never gets its name, because the task that deletes it may have run already. */
import { readdir } from "node:fs/promises";
import t, { type Test } from "tap";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { runHandler } from "../../../src/agent/jobs/handlers.ts";
import { createBlankFile } from "../../../src/agent/volume/new-file.ts";
import { precondition } from "../../../src/base/errors.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { CommandLog, diskIn, INFO, pool } from "../../state/log.ts";
import { poolRow } from "../../storage/support.ts";

const SIZE = { sizeBytes: 4_096, allocatedBytes: 0 };

async function openDirectory(dir: string) {
  const listFiles = async (): Promise<string[]> => (await readdir(dir)).filter((name) => name !== ".roost-pool");
  return { pool: await openPool(poolRow(dir), { nodeId: "n1", mayInitialise: true }), listFiles };
}

/** The cluster confirms the attempt when the job begins, and never again. The node has not heard of the cancellation. */
async function runCancelledMove(t: Test, isLive: boolean): Promise<string[]> {
  const log = CommandLog.withNodes(1, { pools: ["from", "to"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}` })) });
  for (const name of ["from", "to"]) log.ok(pool(name, true));
  log.running("web", "n1", { disks: [diskIn("from")] });
  if (!isLive) {
    log.ok({ type: "vm.desire", vmId: "web", action: "force-shutdown", nodeId: null });
    log.done("web", "power-off");
  }
  const [taskId = ""] = log.ok({ type: "vm.move-disks", vmId: "web", pool: "to" }).taskIds ?? [];
  const task = log.state.tasks.get(taskId)!;

  const root = t.testdir({ from: {}, to: {} });
  const from = await openDirectory(`${root}/from`);
  const to = await openDirectory(`${root}/to`);
  await from.pool.create(log.volume("web").file, { format: "raw", ...SIZE }, { confirm: null });
  let confirmations = 0;
  const running = runHandler({
    task,
    job: { ...task.jobs[0], state: "sent", nodeId: "n1" },
    pools: new Map(Object.entries({ from: from.pool, to: to.pool })),
    view: () => log.state,
    signal: new AbortController().signal,
    step: () => {},
    hypervisor: { withSession: async () => ({ ...SIZE, mirror: null }) },
    async confirmAttempt() {
      if (++confirmations > 1) throw precondition("task-state", "the task has finished");
    },
  } as unknown as JobContext);
  await t.rejects(running, { message: /the task has finished/ });
  return await to.listFiles();
}

t.test("the copy of a stopped VM's disk", async (t) => {
  t.same(await runCancelledMove(t, false), []);
});

t.test("the target of a mirror", async (t) => {
  t.same(await runCancelledMove(t, true), []);
});

t.test("a file whose writer has only a signal", async (t) => {
  const { pool, listFiles } = await openDirectory(t.testdir());
  const writer = { signal: AbortSignal.abort(), confirmAttempt: null };
  await t.rejects(createBlankFile(writer, pool, { file: "new.raw", format: "raw" }, 4_096), { message: /aborted/ });
  t.same(await listFiles(), []);
});
