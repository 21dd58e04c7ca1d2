/** roost trash …, roost vm undelete: deleted VMs whose disks are kept. */
import { formatBytes } from "../../../base/units.ts";
import type { TrashedVm__Output } from "../../../gen/roost/v1/vm.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { followTask } from "../../client/follow-task.ts";
import type { Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { printValue } from "../../output/format.ts";
import { formatElapsed } from "../../output/task.ts";

/** With several names: those that are meant; the service says which of them it does not know. */
function selectByName(vms: readonly TrashedVm__Output[], names: readonly string[]): TrashedVm__Output[] {
  return names.length === 0 ? [...vms] : vms.filter(({ id, name }) => names.some((text) => text === name || id.startsWith(text)));
}

export function addTrashCommands(program: RoostCommand, io: Io): void {
  const trash = program.command("trash").description("deleted VMs whose disks are kept for a while (roost docs pools)");

  trash
    .command("list")
    .alias("ls")
    .description("deleted VMs that you can bring back, and for how long")
    .sessionAction(async ({ call, consistency, printList }) => {
      const { vms } = await call("VmService", "ListTrash", { consistency });
      await printList("TrashedVm", vms, [
        { header: "VM", cell: (row) => row.name },
        { header: "DELETED", cell: (row) => formatTime(row.deletedAtMs) },
        { header: "KEPT FOR", cell: (row) => formatElapsed(Math.max(0, row.expiresAtMs - io.nowMs())), right: true },
        { header: "DISKS", cell: (row) => String(row.volumes.length), right: true },
        { header: "SIZE", cell: (row) => formatBytes(row.sizeBytes), right: true },
        { header: "BY", cell: (row) => row.deletedBy, wide: true },
        { header: "ID", cell: (row) => row.id, wide: true },
      ]);
    });

  trash
    .command("empty [vm...]")
    .description("delete the disks of these deleted VMs now, or of all; asks before")
    .option(...YES)
    .option("-w, --wait", "follow to the end, up to --timeout (default 5m)")
    .sessionAction(async (session, names: string[], { yes = false, wait = false }: { yes?: boolean; wait?: boolean }) => {
      const { call, consistency } = session;
      const { vms } = await call("VmService", "ListTrash", { consistency });
      const losses = selectByName(vms, names).map(
        (row) => `vm ${row.name}: ${row.volumes.length} ${row.volumes.length === 1 ? "disk" : "disks"}, ${formatBytes(row.sizeBytes)}`,
      );
      await confirm(io, losses, "Delete them? Nothing brings them back.", yes);
      const ids = names.length === 0 ? vms.map(({ id }) => id) : names;
      if (ids.length === 0) return io.out("the trash is empty\n");
      const { tasks } = await call("VmService", "EmptyTrash", { vms: ids, requestId: io.newId() });
      for (const id of wait ? tasks : []) await followTask(session, { id, name: "trash" }, { onward: false });
      io.out(`${tasks.length} ${tasks.length === 1 ? "VM" : "VMs"} ${wait ? "deleted" : `to be deleted: ${tasks.join(", ")}`}\n`);
    });
}

export function addUndelete(vm: RoostCommand, io: Io): void {
  vm.command("undelete <vm>")
    .description("bring a deleted VM back, off, with its definition, disks and addresses")
    .option("--name <name>", "new name, if another VM has the old one now")
    .sessionAction(async ({ call, format, json }, text: string, { name = "" }: { name?: string }) => {
      const answer = await call("VmService", "UndeleteVm", { vm: text, name, requestId: io.newId() });
      const row = answer.vm;
      if (row === null) return;
      if (format === "json" || format === "yaml") return printValue(io, format, json("Vm")(row));
      io.out(`${row.name}: is back, ${row.state}; roost vm start ${row.name} starts it\n`);
    });
}
