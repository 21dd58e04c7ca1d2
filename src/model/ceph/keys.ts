/** The cephx keys of the cluster storage. The state says what they are, and Ceph and the nodes follow it (docs/design/network-storage.md). */
import { formatList } from "../../base/text/words.ts";
import { listNodes } from "../node/choose.ts";
import { listRequiredPools } from "../placement/constraints.ts";
import { findPoolByName } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { ADMIN_KEY, type Ceph, CEPH_CLIENT, CLUSTER_POOL, MONITOR_KEY } from "./ceph.ts";
import { checkStorageCanSpare } from "./safety.ts";

/** A running QEMU logs in again with the key that it started with, and Ceph has one key for each user. So each generation is another user. */
function formatClientKey({ keyGeneration }: Ceph, nodeId: string): string {
  return `client.${CEPH_CLIENT}.${nodeId}.${keyGeneration}`;
}

/** The node's id, or empty for any other kind of key. */
export function getClientNode(name: string): string {
  return name.startsWith(`client.${CEPH_CLIENT}.`) ? name.split(".")[2]! : "";
}

/** The key for a node's new connections. It does not exist yet if the node has just joined. */
export function getClientKey(ceph: Ceph, nodeId: string): string {
  const current = Object.keys(ceph.keys).find((name) => getClientNode(name) === nodeId && ceph.keys[name]!.usedBy === undefined);
  return current ?? formatClientKey(ceph, nodeId);
}

/** The VM's claims on a node, as in `CephKey.usedBy`. */
export function listClaimIds({ id, claim, migration }: Vm, nodeId: string): string[] {
  return [claim, migration?.claim].flatMap((one) => (one?.nodeId === nodeId ? `${id}/${one.generation}` : []));
}

/** The keys that have to be created, and those that nothing needs any longer. An OSD's is named after its disk, because Ceph reuses numbers. */
export function planKeys(view: View, ceph: Ceph): { due: string[]; obsolete: string[] } {
  const hosts = listNodes(view.nodes.values(), { state: "member", role: "host" });
  const own = hosts.flatMap(({ id, role }) => [formatClientKey(ceph, id), ...(role === "voter" ? [`mgr.${id}`] : [])]);
  const wanted = [ADMIN_KEY, MONITOR_KEY, ...own, ...[...view.cephDisks.keys()].map((id) => `osd.${id}`)];
  // A node that was left out may be running VMs that the state does not know.
  const isInUse = (name: string, node = hosts.find(({ id }) => id === getClientNode(name))): boolean =>
    node !== undefined && (name === getClientKey(ceph, node.id) || node.leftOut !== undefined || listUsers(view, ceph, name).length > 0);
  const obsolete = Object.keys(ceph.keys).filter((name) => !wanted.includes(name) && !isInUse(name));
  return { due: wanted.filter((name) => ceph.keys[name]?.generation !== ceph.keyGeneration), obsolete };
}

/** The VMs and tasks that may still depend on a replaced client key, such as `VM web1`. */
function listUsers(view: View, { keys }: Ceph, name: string): string[] {
  const isOnCeph = (pool: string): boolean => [pool, findPoolByName(view, pool)?.settings?.["backing"]].includes(CLUSTER_POOL);
  return (keys[name]!.usedBy ?? []).flatMap((id) => {
    const vm = view.vms.get(id.split("/")[0]!);
    if (vm === undefined) return view.tasks.get(id)?.endedAtMs === null ? `task ${id}` : [];
    const hasDisk = vm.plugging !== undefined || listRequiredPools(vm.definition).some(isOnCeph);
    return hasDisk && listClaimIds(vm, getClientNode(name)).includes(id) ? `VM ${vm.definition.name}` : [];
  });
}

/** What is left to do until only current keys are valid, for users. */
export function describeKeyWork(view: View, ceph: Ceph): string[] {
  const { due } = planKeys(view, ceph);
  const users = formatList([...new Set(Object.keys(ceph.keys).flatMap((name) => listUsers(view, ceph, name)))].toSorted(), 10);
  const disk = [...view.cephDisks.values()].find(({ id }) => due.includes(`osd.${id}`));
  const why = disk === undefined ? null : checkStorageCanSpare(view, disk.nodeId);
  return [
    due.length > 0 && `new keys are being created${why === null ? "" : `; a disk waits for its restart, because ${why}`}`,
    users !== "" && `old keys stay valid for ${users}; migrate each VM or stop and start it, and let each task end`,
    ceph.areKeysExposed === true && "a former voter knows the keys; replace them with `roost storage rotate-keys`",
  ].filter((line) => line !== false);
}
