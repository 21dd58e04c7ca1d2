/** Imports existing VMs from a node's hypervisor into the cluster. */
import { alreadyExists, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { shellQuote } from "../../base/text/shell-quote.ts";
import type { UnmanagedDefinition } from "../../hypervisor/driver.ts";
import { findHostDependencies } from "../../hypervisor/libvirt/xml/guest-hardware.ts";
import { isValidName, NAME_RULE, splitReference } from "../../model/vm/validator.ts";
import { createViewValidator } from "../../model/vm/validate-in-cluster.ts";
import { UUID } from "../../hypervisor/validate-spec.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { type DiskDefinition, VM_LIMITS, type VmDefinition } from "../../model/vm/vm.ts";
import { DEFAULT_POOL_KIND } from "../../model/pool/drivers.ts";
import { checkMacs } from "./admission.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, readState, timeLeftMs } from "../context.ts";
import { toVm } from "../messages/convert.ts";
import { checkDisksOnNode } from "./create-dry-run.ts";
import { findNode } from "../lookup.ts";
import { waitForNodes } from "../wait-for-nodes.ts";
import { isWithin } from "../../storage/dir/mount.ts";
import { nodeCaller } from "../../cluster/node-calls.ts";

/** Size limit for libvirt domain XML. Real definitions are about 10 KB. */
const MAX_HARDWARE_BYTES = 256 * 1024;

const LIBVIRT_POOL = { name: "libvirt", kind: DEFAULT_POOL_KIND, path: "/var/lib/libvirt/images", shared: false };
const POOL_WAIT_MS = 8_000;

export const adoptMethods: ApiHandlers<"VmService", "AdoptVm"> = {
  async AdoptVm({ node: nodeName, domain, name, requestId }, context) {
    let { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const before = findCachedResult(context, view, requestId);
    if (before !== null) return { vm: getAdoptedVm(context, before.ids?.[0] ?? "") };
    let node = findNode(view, nodeName);
    const described = await describeDomain(context, node, domain);
    // That node may be compromised, so other nodes only run what this one has verified to be harmless.
    const bound = described.bound.length > 0 ? described.bound : findHostDependencies(described.hardware);
    const found = { ...described, bound };
    const there = view.vms.get(found.id);
    if (there !== undefined) throw alreadyExists("vm", there.definition.name);
    const vmName = name === "" ? found.name : name;
    const newPool = await addLibvirtPool(context, view, node, found, vmName);
    if (newPool !== null && context.isDryRun) return { vm: null, notes: [newPool, ...listImportNotes(found, node)] };
    if (newPool !== null) [view, node] = [context.store.view(), findNode(context.store.view(), node.id)];
    const definition = buildDefinition(view, node, found, vmName);
    const violations = [
      ...createViewValidator(view, node)(definition),
      ...((await checkDisksOnNode(context, node, [definition]))[0] ?? []),
    ];
    throwIfInvalid(violations, UNCHANGED_HINT);
    const notes = [...checkMacs(view, [{ id: found.id, definition }], UNCHANGED_HINT), ...listImportNotes(found, node)];
    const vm = { id: found.id, definition, hold: false, nodeId: node.id, power: "off" as const, hardware: found.hardware };
    await propose(context, { type: "vm.create", vms: [vm] }, requestId);
    return { vm: getAdoptedVm(context, found.id), notes };
  },
};

const UNCHANGED_HINT = "nothing was changed";

/** Creates the pool for libvirt's default directory if the VM needs it, and returns a note that says so. */
async function addLibvirtPool(
  context: CallContext,
  view: View,
  node: Node,
  found: UnmanagedDefinition,
  name: string,
): Promise<string | null> {
  const isInside = ({ path }: { path: string }): boolean => isWithin(path, LIBVIRT_POOL.path);
  const hasLibvirtPool = [...view.pools.values()].some(({ path }) => path !== undefined && isWithin(LIBVIRT_POOL.path, path));
  if (hasLibvirtPool || !found.disks.some((disk) => isInside(disk) && pathToReference(view, node, disk.path) === null)) return null;
  // Throws if something else stands in the way, before the pool is created for nothing.
  buildDefinition(view, node, { ...found, disks: found.disks.filter((disk) => !isInside(disk)) }, name);
  const pool = { ...LIBVIRT_POOL, id: context.newId() };
  if (view.poolIdByName.has(pool.name)) pool.name = `${pool.name}-${pool.id.slice(-4)}`;
  await propose(context, { type: "resource.create", kind: "pool", spec: pool }, "");
  const poolId = context.store.view().poolIdByName.get(pool.name);
  await waitForNodes(context, ({ info }) => info?.pools.some((one) => one.poolId === poolId) === true, node.id, POOL_WAIT_MS);
  return `its disks are in ${pool.path}, which becomes the pool ${pool.name}`;
}

function getAdoptedVm({ store, identity }: CallContext, id: string): ReturnType<typeof toVm> | null {
  const view = store.view();
  const vm = view.vms.get(id);
  return vm === undefined ? null : toVm(view, vm, identity);
}

async function describeDomain(context: CallContext, node: Node, name: string): Promise<UnmanagedDefinition> {
  if (node.id === context.nodeId) return await context.subsystems.vms.describeUnmanaged(name);
  const limits = { timeoutMs: timeLeftMs(context), signal: context.signal };
  const answer = await nodeCaller(context.dialer, node)("InternalHostService", "DescribeUnmanaged", { name }, limits);
  // The node runs this version or a newer one, and the values come from its own driver.
  return answer as UnmanagedDefinition;
}

function buildDefinition(view: View, node: Node, found: UnmanagedDefinition, name: string): VmDefinition {
  const { cpus, memoryMib, arch, isLocalTime, nics, bound, hardware } = found;
  const violations: Violation[] = found.faults.map((message) => ({ field: found.name, message }));
  if (!isValidName(name))
    violations.push({ field: "name", message: `expected ${NAME_RULE}, not ${JSON.stringify(name)}; choose a name with \`--name\`` });
  // libvirt would take another spelling of a VM's UUID for that VM.
  if (!UUID.test(found.id) || cpus < 1 || memoryMib < 1)
    violations.push({ field: found.name, message: `node ${node.name} has reported an invalid UUID or size` });
  if (cpus > VM_LIMITS.cpus || memoryMib > VM_LIMITS.memoryMib || hardware.length > MAX_HARDWARE_BYTES)
    violations.push({ field: found.name, message: "exceeds the maximum VM size" });
  const disks = found.disks.flatMap(({ path, ...disk }): DiskDefinition[] => {
    const source = pathToReference(view, node, path);
    if (source !== null)
      return [{ ...disk, pool: source.pool, source: `${source.pool}/${source.file}`, sizeBytes: null, clone: false, cache: "default" }];
    const dir = path.slice(0, path.lastIndexOf("/"));
    violations.push({
      field: disk.target,
      message: `${path} is not in any pool on ${node.name}; create a pool with \`roost pool create NAME --path ${shellQuote(dir)}\``,
    });
    return [];
  });
  throwIfInvalid(violations, UNCHANGED_HINT);
  const isBound = bound.length > 0;
  return {
    name,
    cpus,
    memoryMib,
    arch,
    boot: null,
    disks,
    nics,
    labels: {},
    restart: "on-failure",
    // A VM that depends on this host cannot be recovered elsewhere.
    ...(isBound ? { requirements: `name = "${node.name}"` } : {}),
    ...(isLocalTime ? { clock: "local" as const } : {}),
    ha: { enabled: isBound ? false : null, priority: 0, onQuorumLoss: "stop" },
  };
}

/** Returns the file's reference in the innermost pool on that node that contains it, or null. */
function pathToReference(view: View, node: Node, path: string): { pool: string; file: string } | null {
  const here = new Set(node.info?.pools.flatMap(({ poolId, available }) => (available ? [poolId] : [])));
  const pools = [...view.pools.values()].filter((pool) => here.has(pool.id) && pool.path !== undefined && path.startsWith(`${pool.path}/`));
  const [pool] = pools.toSorted((a, b) => (b.path?.length ?? 0) - (a.path?.length ?? 0));
  return pool === undefined ? null : splitReference(`${pool.name}/${path.slice((pool.path?.length ?? 0) + 1)}`);
}

function listImportNotes({ bound, leftOut, nics }: UnmanagedDefinition, node: Node): string[] {
  return [
    ...(bound.length === 0 ? [] : [`the VM is tied to ${node.name} and cannot fail over, because only that host has ${bound.join(", ")}`]),
    ...leftOut.map((what) => `${what} is left out of the adopted VM`),
    ...nics.map(
      ({ mac, bridge }) =>
        `NIC ${mac} stays on host bridge ${bridge}: roost does not assign it an IP address, and the VM can only run on nodes that have this bridge`,
    ),
  ];
}
