/** The resource kind `pool`. Its driver validates the settings (src/api/resource-hooks.ts). */
import { precondition, invalid } from "../../base/errors.ts";
import { flag, list, objectSchema, oneOf, optional, record, text } from "../../base/schema.ts";
import { formatPairs } from "../../base/text/option-values.ts";
import { formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import { msg } from "../messages/message.ts";
import type { Pool__Output, PoolOnNode__Output } from "../../gen/roost/v1/pool.ts";
import { listRequiredPools } from "../placement/constraints.ts";
import { listResources, type ResourceKind } from "../resource.ts";
import { poolMountFindings } from "../pool/mount.ts";
import {
  describeLocation,
  formatsLun,
  getPoolSource,
  isLunId,
  isOnWholeDisk,
  isPoolAllowedOn,
  type Pool,
  poolLocation,
  poolSecretPath,
  namesSameLun,
} from "../pool/pool.ts";
import type { View } from "../view.ts";
import { listDefinitions } from "../vm/vm.ts";
import { describeSnapshot } from "../snapshot/snapshot.ts";
import { getBackingName, listStorageNodeFindings, requireUnusedPrefix, requireValidBacking } from "../pool/backing.ts";
import { DEFAULT_POOL_KIND, formatPoolKinds, getPoolDriver } from "../pool/drivers.ts";
import { requireDroppedNodesIdle } from "../pool/allowed-nodes.ts";
import { getShownReport } from "../node/report.ts";
import { listPoolWarnings } from "../pool/warnings.ts";
import { listOtherPoolFindings } from "../pool/other-pools.ts";
import { listNodes } from "../node/choose.ts";
import { parseWwid } from "../pool/wwid.ts";
import type { Loss } from "../volume/data-loss.ts";

export type PoolSpec = Omit<
  Pool,
  "formerNames" | "renames" | "originalName" | "proven" | "takeOver" | "adoptedId" | "rival" | "managed" | "createdAtMs" | "revision"
>;

/** Nodes allow pools below /mnt by default. */
const NFS_MOUNT_DIR = "/mnt/roost";
const LUN_KINDS = formatPoolKinds(({ hasLunId }) => hasLunId);
const RESERVING_KINDS = formatPoolKinds(({ usesReservations }) => usesReservations === true);

export const POOL: ResourceKind<Pool, Pool__Output, PoolSpec> = {
  name: "pool",
  plural: "pools",
  description: "Storage pools hold volumes. VMs whose disks are in a shared pool can fail over to another node.",
  table: { prefix: "13", readByScheduler: true },
  // The consent to take it over was given for the storage as it was then.
  onRecovery: ({ rival: _, ...pool }) => (pool.takeOver === undefined ? pool : { ...pool, takeOver: { ...pool.takeOver, index: 0 } }),
  limit: 1_000,
  scope: "shared",
  permissions: { write: "admin", recentLogin: true },
  fields: {
    path: {
      type: "text",
      label: "Directory",
      help: "directory for the dir driver; must be the same on every node",
      immutable: true,
      example: "/srv/vms",
    },
    nfs: {
      type: "text",
      label: "NFS export",
      help: "NFSv4 export that roost mounts on every node, by default in /mnt/roost",
      immutable: true,
      example: "nas:/export/vms",
    },
    shared: { type: "boolean", label: "Shared", help: "all nodes see the same storage, as with NFS or a SAN", immutable: true },
    allowedNodes: {
      type: "list",
      picks: "nodes",
      label: "Limited to nodes",
      help: "the only nodes that use the pool; by default, all",
      flag: "--nodes",
      // Or an older manifest would have all other nodes format their disks.
      isGrant: true,
      example: "n1, n2",
    },
    driver: {
      type: "text",
      label: "Driver",
      help: "storage driver; list the available drivers with `roost pool drivers`",
      default: DEFAULT_POOL_KIND,
      immutable: true,
    },
    settings: { type: "labels", label: "Driver settings", help: "driver-specific settings", flag: "--set" },
    secrets: { type: "labels", label: "Secret settings", help: "secret driver settings, one KEY=VALUE per line", secret: true },
    lunId: {
      type: "text",
      label: "LUN identifier",
      help: `for ${LUN_KINDS}, the identifier that the LUN must have; defaults to the first one seen`,
    },
    allowVolatileReservations: {
      type: "boolean",
      label: "Allow volatile reservations",
      help: `for ${RESERVING_KINDS}, use an array that forgets its reservations when it restarts, although that can corrupt the pool`,
    },
  },
  columns: [
    { label: "Driver", cell: ({ driver }) => driver },
    { label: "Shared", cell: ({ shared }) => (shared ? "yes" : "no") },
    { label: "Path", cell: ({ path, nfs, settings }) => `${nfs || path} ${formatPairs(settings)}`.trim() || "in the data directory" },
    { label: "Nodes", cell: ({ nodes }) => `${nodes.filter(({ available }) => available).length}/${nodes.length}`, numeric: true },
    { label: "Free", cell: formatLeastFree, numeric: true },
    { label: "Used", cell: (pool) => formatHighestShare(pool, (node) => node.totalBytes - node.freeBytes), numeric: true },
    { label: "Provisioned", cell: (pool) => formatHighestShare(pool, (node) => node.promisedBytes), numeric: true },
    { label: "Problem", cell: (pool) => [...listPoolProblems(pool), ...pool.findings.map(({ message }) => message)].join("; ") },
  ],
  details: (pool) => [
    ["Limited to nodes", pool.allowedNodes.join(", ")],
    ["Mount point", pool.nfs === "" ? "" : pool.path],
    ["LUN identifier", pool.lunId],
    ["Volatile reservations", pool.allowVolatileReservations ? "allowed; a restart of the array can corrupt the pool" : ""],
    ["Instant copies", formatInstantCopies(pool)],
    ["Snapshots", formatTotal(pool, (node) => node.snapshotBytes)],
    ["Scratch space", formatTotal(pool, (node) => node.scratchBytes)],
    ["Secrets", pool.secretNames.join(", ")],
  ],
  example: "vms --path /srv/vms --shared",
  deleteWarning: "The pool and its images will be removed from roost. Their data will not be deleted.",

  schema: objectSchema<PoolSpec>({
    id: text,
    name: text,
    kind: text,
    path: optional(text),
    settings: optional(record(text)),
    secrets: optional(record(text)),
    lunId: optional(text),
    allowVolatileReservations: optional(oneOf(true)),
    shared: flag,
    nodeIds: optional(list(text)),
  }),
  toSpec({ name, driver, shared, secrets: given, allowedNodes, ...place }, { before, newId, findNode, view }) {
    const settings: Record<string, string> = {
      ...before?.settings,
      ...place.settings,
      ...(before === undefined && place.nfs !== "" && { nfs: place.nfs }),
    };
    const { source, isRemote } = getPoolDriver({ kind: driver });
    if (source?.normalize) settings[source.setting] = source.normalize(settings[source.setting] ?? "");
    const isNfs = "nfs" in settings;
    const path = place.path || (isNfs ? `${NFS_MOUNT_DIR}/${name}` : "");
    const secrets = { ...before?.secrets, ...given };
    // It is never cleared, or a manifest without it would make the pool accept any volume.
    const lunId = place.lunId || (before?.lunId ?? "");
    // A node that has been removed can no longer be looked up. It stays listed, so that the list never becomes empty and allows all nodes.
    const toNodeId = (node: string): string => before?.nodeIds?.find((id) => toNodeName(view, id) === node) ?? findNode(node).id;
    const nodeIds = [...new Set(allowedNodes.map(toNodeId))];
    return {
      id: before?.id ?? newId(),
      name,
      kind: driver || DEFAULT_POOL_KIND,
      shared: shared || isNfs || isRemote,
      ...(nodeIds.length > 0 && { nodeIds }),
      ...(path !== "" && { path }),
      ...(lunId !== "" && { lunId }),
      ...(place.allowVolatileReservations && { allowVolatileReservations: true }),
      ...(Object.keys(settings).length > 0 && { settings }),
      ...(Object.keys(secrets).length > 0 && { secrets }),
    };
  },
  toMessage(pool, view) {
    const { id, name, kind: driver, path = "", secrets = {}, lunId = "", shared, createdAtMs, revision } = pool;
    const { nfs = "", ...settings } = pool.settings ?? {};
    const degraded = listPoolWarnings(view, pool).map((one) => ({
      ...one,
      what: `needs attention on ${formatList(one.nodes)}: ${one.what}`,
    }));
    const findings = [
      ...poolMountFindings(view, pool),
      ...listStorageNodeFindings(pool),
      ...degraded,
      ...listOtherPoolFindings(view, pool),
    ].map(({ severity, nodes, ...text }) => ({
      severity,
      nodes,
      message: text.what,
      hint: text.do,
    }));
    const status = { nodes: listPoolNodes(view, pool), findings, managed: pool.managed === true };
    return {
      id,
      name,
      formerNames: pool.formerNames ?? [],
      driver,
      path,
      nfs,
      settings,
      secrets: {},
      lunId,
      allowVolatileReservations: pool.allowVolatileReservations === true,
      secretNames: Object.keys(secrets),
      allowedNodes: pool.nodeIds?.map((nodeId) => toNodeName(view, nodeId)) ?? [],
      shared,
      createdAtMs,
      revision,
      ...status,
    };
  },
  validate({ kind, settings, lunId, shared, allowVolatileReservations }) {
    // Drivers get the path among their settings, so this one would be validated in place of the real one.
    if (settings?.["path"] !== undefined) return [{ field: "settings.path", message: "is not a setting; use `--path`" }];
    const { source, isRemote, hasLunId, usesReservations } = getPoolDriver({ kind });
    if (allowVolatileReservations && !usesReservations)
      return [{ field: "allowVolatileReservations", message: `applies only to the driver ${RESERVING_KINDS}` }];
    if (shared && source !== undefined && !isRemote) return [{ field: "shared", message: `a ${kind} pool is always local to each node` }];
    if (lunId === undefined) return [];
    if (!hasLunId) return [{ field: "lunId", message: `applies only to the driver ${LUN_KINDS}` }];
    return isLunId(lunId) ? [] : [{ field: "lunId", message: "expected an identifier such as naa.600a098038303053" }];
  },
  warnings: (pool) => [...listPoolProblems(pool), ...pool.findings.map((one) => `${one.nodes.join(", ")}: it ${one.message}; ${one.hint}`)],
  listUpdateLosses: listPasswordLosses,
  checkConflicts(pool, view, before) {
    if (before?.managed === true)
      throw precondition("storage-pool-fixed", `pool ${pool.name} belongs to the cluster storage and cannot be changed`);
    if (before !== undefined) requireSameStorage(view, before, pool);
    if (before === undefined) {
      requireValidBacking(view, pool);
      requireUnusedPrefix(view, pool);
      requireNotOffered(view, pool);
    } else requireDroppedNodesIdle(view, before, pool);
    if (before?.lunId !== undefined && before.lunId !== pool.lunId) requireNoRunningVms(view, pool);
    const others = listResources(POOL, view).filter(({ id }) => id !== pool.id);
    // Two drivers must not race to format one disk.
    const twin =
      others.find((other) => (other.kind === pool.kind || isOnWholeDisk(pool)) && poolLocation(other) === poolLocation(pool)) ??
      others.find((other) => formatsLun(pool, other.lunId) || formatsLun(other, pool.lunId) || namesSameLun(pool.lunId, other.lunId));
    if (twin !== undefined) throw precondition("pool-location-taken", `${poolLocation(pool)} is already used by pool ${twin.name}`);
    const nfs = pool.settings?.["nfs"];
    const sharer = others.find(({ settings, path }) => settings?.["nfs"] !== undefined && (settings["nfs"] === nfs || path === pool.path));
    if (sharer !== undefined)
      throw precondition("mount-taken", `pool ${sharer.name} already mounts ${sharer.settings?.["nfs"] ?? ""} at ${sharer.path ?? ""}`);
    // The outer pool would list the inner pool's disks under a second name, with no owner.
    const nested = others.find((other) => isInside(other.path, pool.path) || isInside(pool.path, other.path));
    if (nested !== undefined) {
      const hint = "give each pool its own directory";
      throw precondition("directory-overlap", `${pool.path} overlaps the directory of pool ${nested.name} (${nested.path})`, hint);
    }
  },
  summarize: (pool) =>
    isOnWholeDisk(pool)
      ? msg("pool-on-disk", { kind: pool.kind, disk: getPoolSource(pool)!, shared: pool.shared })
      : msg("pool", { kind: pool.kind, location: describeLocation(pool), shared: pool.shared }),
  usedByVms: ({ name }, { vms }) =>
    [...vms.values()].filter((vm) => listDefinitions(vm).some((definition) => listRequiredPools(definition).includes(name))),
  usedBy: ({ name }, { snapshots, volumes, pools }) => [
    ...[...pools.values()].filter((pool) => getBackingName(pool) === name).map((pool) => `pool ${pool.name}`),
    ...[...snapshots.values()]
      .filter(({ disks }) => disks.some(({ volumeId }) => volumes.get(volumeId)?.pool === name))
      .map(describeSnapshot),
  ],
  mapSecrets(pool, replace) {
    if (pool.secrets === undefined) return pool;
    const secrets = Object.entries(pool.secrets).map(
      ([key, value]) => [key, replace({ place: poolSecretPath(pool.id, key), text: value })] as const,
    );
    return { ...pool, secrets: Object.fromEntries(secrets) };
  },
};

/** A node stops the guests of a pool whose LUN is not the recorded one. So a mistyped identifier would stop them, and a new one would keep them running. */
function requireNoRunningVms({ vms }: View, { name }: PoolSpec): void {
  const users = [...vms.values()].filter(
    ({ state, definition }) => ["running", "paused", "migrating"].includes(state) && listRequiredPools(definition).includes(name),
  );
  if (users.length === 0) return;
  const names = formatList(users.map(({ definition }) => definition.name));
  throw precondition("vm-not-stopped", `the LUN of pool ${name} cannot be changed while it is in use by ${names}`, "stop them first");
}

/** A removed node is shown by its ID, because a new node may have taken its name. */
function toNodeName({ nodes }: View, id: string): string {
  const node = nodes.get(id);
  return node === undefined || node.state === "removed" ? id : node.name;
}

function isInside(path: string | undefined, directory: string | undefined): boolean {
  return path !== undefined && directory !== undefined && path.startsWith(directory.endsWith("/") ? directory : `${directory}/`);
}

function listPoolNodes(view: View, pool: Pool): PoolOnNode__Output[] {
  return listNodes(view.nodes.values(), { state: "member" }).flatMap((node) => {
    const status = getShownReport(node)?.pools.find(({ poolId }) => poolId === pool.id);
    if (status === undefined || !isPoolAllowedOn(pool, node.id)) return [];
    const {
      available,
      problem,
      totalBytes,
      freeBytes,
      mount,
      promisedBytes = 0,
      snapshotBytes = 0,
      scratchBytes = 0,
      reflink = false,
    } = status;
    const fileSystem = mount === undefined ? "" : `${mount.type} ${mount.source}`;
    return [
      { node: node.name, available, problem, totalBytes, freeBytes, fileSystem, promisedBytes, snapshotBytes, scratchBytes, reflink },
    ];
  });
}

function formatInstantCopies({ nodes }: Pool__Output): string {
  const available = nodes.filter((node) => node.available);
  const without = available.filter(({ reflink }) => !reflink).map(({ node }) => node);
  if (without.length === 0) return available.length === 0 ? "" : "yes";
  return `${without.length === available.length ? "no" : `not on ${without.join(", ")}`} (snapshots and clones are full copies)`;
}

/** All nodes see the same files of a shared pool. Empty for none. */
function formatTotal({ nodes, shared }: Pool__Output, getBytes: (node: PoolOnNode__Output) => number): string {
  const bytes = nodes.map(getBytes).reduce((total, one) => (shared ? Math.max(total, one) : total + one), 0);
  return bytes === 0 ? "" : formatBytes(bytes);
}

/** Returns each problem once, with the nodes that have it. */
export function listPoolProblems({ nodes }: Pool__Output): string[] {
  const byProblem = Map.groupBy(
    nodes.filter(({ available }) => !available),
    ({ problem }) => problem,
  );
  return [...byProblem].map(([problem, affected]) => `${affected.map(({ node }) => node).join(", ")}: ${problem}`);
}

function formatLeastFree({ nodes }: Pool__Output): string {
  const free = nodes.filter(({ available }) => available).map(({ freeBytes }) => freeBytes);
  return free.length === 0 ? "" : formatBytes(Math.min(...free));
}

function formatHighestShare({ nodes }: Pool__Output, bytes: (node: PoolOnNode__Output) => number): string {
  const shares = nodes.filter((node) => node.available && node.totalBytes > 0).map((node) => bytes(node) / node.totalBytes);
  return shares.length === 0 ? "" : `${Math.round(100 * Math.max(...shares))}%`;
}

function requireSameStorage(view: View, before: Pool, pool: PoolSpec): void {
  for (const [name, value] of Object.entries(pool.settings ?? {})) {
    const old = before.settings?.[name];
    const { isMutable, stripServer } = getPoolDriver(pool).settings[name] ?? {};
    if (value === old || isMutable === true) continue;
    if (stripServer === undefined || old === undefined) throw invalid(`settings.${name}`, "cannot be changed after the pool is created");
    if (stripServer(value) !== stripServer(old)) throw invalid(`settings.${name}`, "only the server's address can be changed");
    requireNoClaimedVms(view, before);
  }
}

/** QEMU stays connected to the old address. If the new one led to a copy, a VM's next start would lose its writes. */
function requireNoClaimedVms(view: View, pool: Pool): void {
  const pools = [...view.pools.values()].filter((one) => one.id === pool.id || getBackingName(one) === pool.name);
  const users = new Set(pools.flatMap((one) => POOL.usedByVms!(one, view)).filter(({ claim }) => claim !== null));
  if (users.size === 0) return;
  const names = formatList([...users].map(({ definition }) => definition.name).toSorted());
  throw precondition(
    "vm-not-stopped",
    `the server of pool ${pool.name} cannot be changed while it is in use by ${names}`,
    "stop them first",
  );
}

/** QEMU cannot be given a new password. The change is not refused, because only with it can the VMs migrate, which makes them log in again. */
function listPasswordLosses(pool: PoolSpec, view: View): Loss[] {
  const before = view.pools.get(pool.id);
  if (before?.settings?.["user"] === undefined || before.secrets?.["password"] === pool.secrets?.["password"]) return [];
  const users = POOL.usedByVms!(before, view).filter(({ claim }) => claim !== null);
  if (users.length === 0) return [];
  const names = formatList(users.map(({ definition }) => definition.name).toSorted(), 8);
  const action = `leave ${names} with the old CHAP password of pool ${pool.name}, with which I/O hangs at the next reconnect`;
  const rescue = "stop the pool's VMs first, or migrate them right after the change";
  return [{ id: `${pool.id}/password`, kind: "outage", action, rescue }];
}

/** Any node may format a LUN, and a guest's data on it need not have a signature. */
function requireNotOffered({ nodes }: Pick<View, "nodes">, pool: PoolSpec): void {
  const wwid = pool.shared ? parseWwid(getPoolSource(pool) ?? "") : null;
  if (wwid === null) return;
  const [node] = listNodes(nodes.values(), {
    state: "member",
    where: ({ info }) => (info?.blockDevices ?? []).some(({ path }) => parseWwid(path) === wwid),
  });
  if (node === undefined) return;
  const reason = `LUN ${wwid} is reserved for VMs by the option \`--block-devices\` of node ${node.name}`;
  throw precondition("lun-reserved", reason, "choose another LUN, or remove this one from that option");
}
