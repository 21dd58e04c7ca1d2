/** Which pools a node loses along with a link. A guest's I/O to them hangs, so QEMU cannot finish a live migration. Pure. */
import { splitListen } from "../../base/host-port.ts";
import { listServersOfPool } from "../network/infrastructure.ts";
import { isInCidr } from "../network/ipv4.ts";
import { parsePoolName } from "../placement/constraints.ts";
import { findStorageNode, getBackingPool } from "../pool/backing.ts";
import { findPoolByName, type Pool } from "../pool/pool.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { isHostDisk } from "../volume/host-disk.ts";
import type { Node } from "./node.ts";

/** True if the VM writes to a pool that is behind a link that is down, or that the node reports as unavailable. */
export function hasLostStorage(view: View, node: Node, vm: Vm): boolean {
  return listLostPools(view, node, vm).length > 0;
}

/** The VM cannot be released then, because the kernel keeps its pending writes (docs/design/never-twice.md, rule 21). */
export function hasLostMount(view: View, node: Node, vm: Vm): boolean {
  return listLostPools(view, node, vm).some(({ shared, path }) => shared && path !== undefined);
}

function listLostPools(view: View, node: Node, { definition }: Vm): Pool[] {
  const isUnavailable = ({ id }: Pool): boolean => node.info?.pools.some(({ poolId, available }) => poolId === id && !available) === true;
  return definition.disks
    .filter((disk) => !disk.readonly && disk.device !== "cdrom" && !isHostDisk(disk))
    .flatMap((disk) => findPoolByName(view, disk.source !== null && !disk.clone ? parsePoolName(disk.source) : disk.pool) ?? [])
    .filter((pool) => isUnavailable(pool) || isBehindDownLink(view, node, pool));
}

/** A server in the subnet of none of the node's links is behind its cluster link. One reachable server is enough, as with multipath. */
function isBehindDownLink(view: View, node: Node, pool: Pool): boolean {
  const { links = [] } = node;
  if (links.every(({ isUp }) => isUp)) return false;
  const isReachable = (server: string): boolean => (links.find(({ subnet }) => isInCidr(server, subnet)) ?? links[0]!).isUp;
  const servers = listServers(view, node, pool);
  return servers.length > 0 && !servers.some(isReachable);
}

function listServers(view: View, node: Node, pool: Pool): string[] {
  const storageNode = findStorageNode(view, pool);
  if (storageNode !== undefined) return [splitListen(storageNode.apiAddress).host];
  const backing = getBackingPool(view, pool);
  // The node has no address in the storage network while its interface has no carrier.
  if (backing.managed === true) return [...view.nodes.values()].flatMap(({ info }) => info?.ceph?.address ?? []);
  return listServersOfPool(node, backing);
}
