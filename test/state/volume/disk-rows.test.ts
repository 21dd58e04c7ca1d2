/** A VM's definitions and the rows of its volumes agree on where each file is. */
import t from "tap";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { deleteResource } from "../../support/cluster/commands.ts";
import { CommandLog, diskIn, pool } from "../log.ts";

function createLog(): CommandLog {
  const log = CommandLog.withNodes(2);
  log.ok(pool("local", false));
  log.ok(pool("shared", true));
  return log;
}

function update(log: CommandLog, changes: Partial<VmDefinition>): void {
  const { definition, nextDefinition = definition } = log.vm("v");
  log.ok({ type: "vm.set", vmId: "v", definition: { ...nextDefinition, ...changes } });
}

t.test("the row of a disk that has not been created follows its definition", async (t) => {
  const log = createLog();
  log.create("v", { disks: [diskIn("local")], tpm: true }, "off");
  const { id } = log.volume("v");
  update(log, { disks: [{ ...diskIn("shared"), format: "qcow2" }] });
  t.match(log.volume("v"), { id, pool: "shared", format: "qcow2", file: /\.qcow2$/, state: "planned" });
  log.ok(deleteResource("pool", log.state.poolIdByName.get("local")!));
  t.same(
    [...log.state.volumes.values()].map((row) => row.pool),
    ["shared", "shared"],
    "the disk and the TPM state outlive their first pool",
  );
});

t.test("TPM state stays where it is if a hot plug leaves another disk in the first place", async (t) => {
  const log = createLog();
  const vdb = { ...diskIn("shared"), target: "vdb" };
  log.hello("n1", { tpm: true });
  log.running("v", "n1", { disks: [diskIn("local"), vdb], tpm: true });
  const { pool: tpmPool, file } = log.state.volumes.get("v-tpm")!;
  update(log, { disks: [{ ...diskIn("local"), target: "sda", bus: "scsi" }, vdb] });
  log.sent("v");
  const { id: taskId, jobs } = log.head("v");
  const key = { taskId, path: "0", attempt: jobs[0]!.attempt, nodeId: "n1", generation: log.vm("v").generation };
  log.ok({ type: "task.answer", ...key, outcome: { ok: true }, steps: [], left: ["sda"] }, { origin: "n1" });

  const { definition, nextDefinition } = log.vm("v");
  t.match(definition.disks, { length: 1, 0: { target: "vdb" } });
  t.match(log.state.volumes.get("v-tpm"), { pool: tpmPool, file });
  for (const one of [definition, nextDefinition!]) t.match(listNvramDisks(one), [{ target: "tpm", pool: "local" }]);
  t.equal([...log.state.volumes.values()].filter(({ removed }) => removed !== undefined).length, 1, "only vda is in the trash");
});
