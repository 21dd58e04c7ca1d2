/** A failover cannot take along the local files and devices that a VM was only about to get. On another node, their names mean other data. */
import { listNames, msg } from "../../model/messages/message.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import { diffDefinitions, isDeepEqual } from "../../model/vm/validate.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { findAttachedVolume } from "../../model/volume/volume.ts";
import type { Transaction } from "../transaction.ts";
import { redefineVm } from "./transitions.ts";

/** Call it before the VM gets another home, so that a detached volume keeps its node. */
export function withdrawLocalChanges(tx: Transaction, vm: Vm): Vm {
  const { definition, nextDefinition: next } = vm;
  if (next === undefined) return vm;
  const isLocal = (files: Pick<typeof next, "boot" | "disks">): boolean => findLocalPool(tx.state, { ...next, ...files }) !== null;
  const isLeftBehind = (disk: DiskDefinition): boolean =>
    isLocal({ boot: null, disks: [disk] }) &&
    !definition.disks.some(({ source, volumeId }) => (isOwnDisk(disk) ? volumeId === disk.volumeId : source === disk.source)) &&
    !(isOwnDisk(disk) && findAttachedVolume(tx.state, vm.id, disk)?.state === "planned");
  const targets = next.disks.filter(isLeftBehind).map(({ target }) => target);
  const losesBoot = !isDeepEqual(next.boot, definition.boot) && isLocal({ boot: next.boot, disks: [] });
  if (targets.length === 0 && !losesBoot) return vm;
  const disks = next.disks.flatMap((disk) => (isLeftBehind(disk) ? definition.disks.filter(({ target }) => target === disk.target) : disk));
  const bootOrder = next.bootOrder?.filter((entry) => !targets.includes(entry) || disks.some(({ target }) => target === entry));
  const nextDefinition = { ...next, disks, boot: losesBoot ? definition.boot : next.boot, ...(bootOrder && { bootOrder }) };
  const changes = listNames([...targets, ...(losesBoot ? ["boot"] : [])]);
  tx.emit("vm.changed", vm.id, definition.name, msg("local-changes-withdrawn", { changes }));
  return redefineVm(tx, vm, diffDefinitions(definition, nextDefinition).length === 0 ? { definition } : { definition, nextDefinition });
}
