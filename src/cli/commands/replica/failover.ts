/** `roost vm failover`. */
import { formatReplicaAge } from "../../../model/replica/status.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { getVm } from "../vm/select.ts";

export function addFailoverCommand(vm: RoostCommand): void {
  vm.command("failover <vm>")
    .description(
      "Switch a VM whose node is down, or whose disks are lost, to its replica now. Writes since the last sync are lost (see `roost docs replicas`).",
    )
    .option("--accept-loss", "Fail over even if the replica is older than the VM's max-loss, or lacks a disk")
    .option(...YES)
    .sessionAction(async (session, text: string, { acceptLoss = false, yes = false }: { acceptLoss?: boolean; yes?: boolean }) => {
      const { io } = session;
      const { id, name, node, replica } = await getVm(session, text);
      // Otherwise the server refuses, and says why.
      if (replica !== null && replica.syncedAtMs !== 0 && node === "") {
        const problem = replica.problem === "" ? [] : [`Warning: ${replica.problem}.`];
        const loss = `VM ${name} will lose the last ${formatReplicaAge(replica, io.nowMs())} of writes. Its old disks will be kept in the trash.`;
        await confirm(io, [loss, ...problem], "Fail over?", yes);
      }
      const { vm: row } = await session.call("VmService", "FailOverVm", { vm: id, acceptLoss });
      if (session.isStructured && row !== null) return await session.print(session.json("Vm")(row));
      const next = row?.desired === "on" ? `follow it with \`roost vm watch ${name}\`` : `start it with \`roost vm start ${name}\``;
      io.out(`${name}: failing over to its replica on ${replica?.node ?? ""}; ${next}\n`);
    });
}
