/** An import is a volume copy whose origin is outside the cluster, so it rolls back like a clone (docs/design/import.md). */
import { getVdcName } from "../../model/access/vdc.ts";
import { quote } from "../../model/messages/message.ts";
import { planMoveHome } from "../cloud/move-home.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { copyIntoVm } from "../volume/copy-into-vm.ts";
import type { CopySource } from "../volume/copy-sources.ts";
import type { Transaction } from "../transaction.ts";

export function importVms(tx: Transaction, { vms, nodeId, start }: Command<"vm.import">): CommandResult {
  const taskIds = vms.flatMap(({ id, definition, source: from, label, addresses }) => {
    const disks = definition.disks.map(({ target, pool, format, sizeBytes }, i) => {
      return { target, pool, format, sizeBytes, from: addresses[i] ?? "", volumeId: "" };
    });
    const config = from.kind === "vsphere" && from.movesHome ? planMoveHome(tx, id, from.instanceId, definition) : null;
    const source: CopySource = {
      origin: { kind: "import", source: from },
      label: quote(label),
      vdc: getVdcName(definition),
      config,
      disks,
      nodeId,
    };
    const into = config === null ? { create: definition, start } : { start: start || tx.requireVm(id).claim !== null };
    return copyIntoVm(tx, { action: "import", source, vmId: id, nodeId, ...into }).taskIds ?? [];
  });
  return { ids: vms.map(({ id }) => id), taskIds };
}
