/** Keeps restored VMs from sharing an identity. The API chooses it from a view, so concurrent restores would all choose the original's. */
import { generateMac } from "../../model/network/mac.ts";
import type { VmConfig } from "../../model/snapshot/snapshot.ts";
import { getSystemUuid, type NicDefinition, type Vm } from "../../model/vm/vm.ts";
import type { IndexName } from "../tables.ts";
import type { Transaction } from "../transaction.ts";

/** Leaves out what another VM has by now, so that the new VM gets its own. */
export function dropTakenIdentity(tx: Transaction, vmId: string, config: VmConfig): VmConfig {
  const isTaken = (index: IndexName<"vms">, value: string): boolean =>
    tx.find("vms", index, value).some(({ restoreTest, desired }) => restoreTest === undefined && !desired.deleted);
  const isFree = (id: string | undefined): id is string => id !== undefined && !isTaken("byIdentity", id);
  const { instanceId, ...rest } = config;
  const { smbiosUuid, ...definition } = config.definition;
  const nics = definition.nics.map((nic, i): NicDefinition => {
    const { ip, target, ...link } = nic;
    const isMacFree = !isTaken("byMac", nic.mac);
    return {
      ...link,
      ...(!isMacFree && { mac: nic.network === undefined ? generateMac(vmId, i) : "" }),
      ...(ip !== undefined && isMacFree && tx.get("leases", ip) === undefined && { ip }),
      ...(target !== undefined && !isTaken("byNicTarget", target) && { target }),
    };
  });
  return {
    ...rest,
    ...(isFree(instanceId) && { instanceId }),
    definition: { ...definition, nics, ...(isFree(smbiosUuid) && { smbiosUuid }) },
  };
}

/** Another VM with the same system UUID. */
export function findTwin(tx: Transaction, vm: Pick<Vm, "id" | "instanceId" | "definition">): Vm | undefined {
  const uuid = getSystemUuid(vm);
  return tx
    .find("vms", "byIdentity", uuid)
    .find((other) => other.id !== vm.id && other.restoreTest === undefined && getSystemUuid(other) === uuid);
}
