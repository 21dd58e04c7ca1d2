/** Who deletes for good what has been in the trash for long enough. */
import t from "tap";
import type { Store } from "../../../src/cluster/store.ts";
import type { Command } from "../../../src/state/commands.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { createTrashController } from "../../../src/controllers/vm/trash-purge.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

const DAY_MS = 86_400_000;

t.test("a disk that was removed from its VM is deleted after its time, unless a VM uses it again", async (t) => {
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  const disks = ["vda", "vdb", "vdc"].map((target) => ({ ...diskIn("shared"), target }));
  log.running("v", "n1", { disks });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  const { definition } = log.vm("v");
  const [vdb, vdc] = [log.volume("v", "vdb"), log.volume("v", "vdc")];
  log.ok({ type: "vm.change", vmId: "v", definition: { ...definition, disks: disks.slice(0, 1) } });
  const again = {
    ...diskIn("shared"),
    target: "vdd",
    clone: false,
    source: `shared/${vdc.file}`,
    sizeBytes: null,
  };
  log.ok({ type: "vm.change", vmId: "v", definition: { ...definition, disks: [disks[0]!, again] } });

  const proposed: Command[] = [];
  const store = { view: () => log.state, propose: (command: Command) => Promise.resolve(void proposed.push(command)) };
  const at = async (wallMs: number): Promise<Command[]> => {
    proposed.length = 0;
    const clock = { wallMs: () => wallMs } as Parameters<typeof createTrashController>[1]["clock"];
    await reconcileAll(createTrashController(store as unknown as Store, { clock, log: silentLogger }), 1);
    return [...proposed];
  };
  t.same(await at(log.nowMs + DAY_MS / 2), []);
  t.same(await at(log.nowMs + DAY_MS), [{ type: "volume.delete", volumeId: vdb.id, expired: true }]);

  const expired = log.state.volumes.get(vdb.id)!;
  log.state.write({ table: "volumes", key: vdb.id, row: null });
  log.ok(pool("down", true));
  for (let i = 0; i < 50; i++) log.state.write({ table: "volumes", key: `v${i}`, row: { ...expired, id: `v${i}`, pool: "down" } });
  log.state.write({ table: "volumes", key: vdb.id, row: expired });
  t.match(await at(log.nowMs + DAY_MS), [{ volumeId: vdb.id }], "disks in a pool that no node can reach do not hold it up");
});
