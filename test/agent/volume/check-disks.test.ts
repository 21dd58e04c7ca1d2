/** The `check-disks` job, on a real directory. */
import t from "tap";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { runHandler } from "../../../src/agent/jobs/handlers.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { poolRow } from "../../storage/support.ts";

t.test("it reports every disk, or the one that is named", async (t) => {
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  log.running("web", "n1", { disks: ["vda", "vdb", "vdc"].map((target) => ({ ...diskIn("shared"), target })) });
  const shared = await openPool(poolRow(t.testdir()), { nodeId: "n1", mayInitialise: true });
  await shared.create(log.volume("web", "vda").file, { format: "raw", sizeBytes: 4_096 }, { confirm: null });
  const check = (params: object): Promise<unknown> =>
    runHandler({
      task: { object: { id: "web" } },
      job: { name: "check-disks", state: "sent", params },
      pools: new Map([["shared", shared]]),
      view: () => log.state,
      hypervisor: { detachedDisks: async () => [{ target: "vdc", isUnreadable: false }] },
    } as unknown as JobContext);

  t.match(await check({}), { disks: [{ target: "vda", status: "ok", sizeBytes: 4_096 }, { status: "missing" }, { status: "replaced" }] });
  t.match(await check({ disk: "vdb" }), { disks: { length: 1, 0: { target: "vdb" } } });
  await t.rejects(check({ disk: "vdz" }), { message: /no disk named "vdz"/ });
});
