/** An import is a volume copy whose origin is outside the cluster, so it rolls back like a clone (docs/design/import.md). */
import { describeOtherVm, getVdcName } from "../../model/access/vdc.ts";
import { quote } from "../../model/messages/message.ts";
import { planMoveHome } from "../cloud/move-home.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { copyIntoVm } from "../volume/copy-into-vm.ts";
import type { CopySource } from "../volume/copy-sources.ts";
import type { Transaction } from "../transaction.ts";
import { precondition } from "../../base/errors.ts";
import { getSystemUuid, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";

export function importVms(tx: Transaction, { vms, nodeId, start }: Command<"vm.import">): CommandResult {
  const taskIds = vms.flatMap(({ id, definition, source: from, label, addresses }) => {
    const disks = definition.disks.map(({ target, pool, format, sizeBytes }, i) => {
      return { target, pool, format, sizeBytes, from: addresses[i] ?? "", volumeId: "" };
    });
    const config = from.kind === "vsphere" && from.movesHome ? planMoveHome(tx, id, from.instanceId, definition) : null;
    if (config === null) requireOwnIdentity(tx, definition);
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

/** A VM that has been imported before, or moved home, already has the original's UUID and MAC addresses. */
function requireOwnIdentity(tx: Transaction, definition: VmDefinition): void {
  const { smbiosUuid, nics } = definition;
  const findMac = (other: Vm): string | undefined =>
    listDefinitions(other)
      .flatMap((one) => one.nics)
      .find(({ mac }) => mac !== "" && nics.some((nic) => nic.mac === mac))?.mac;
  const others = tx.rows("vms", ({ desired, restoreTest }) => !desired.deleted && restoreTest === undefined);
  const twin = others.find((other) => getSystemUuid(other) === smbiosUuid || findMac(other) !== undefined);
  if (twin === undefined) return;
  const what = getSystemUuid(twin) === smbiosUuid ? `SMBIOS UUID ${smbiosUuid}` : `MAC address ${findMac(twin)}`;
  throw precondition(
    "already-imported",
    `${what} of ${definition.name} is already used by ${describeOtherVm(twin, definition)}`,
    "pass `--new-identity` to import a copy next to that VM",
  );
}
