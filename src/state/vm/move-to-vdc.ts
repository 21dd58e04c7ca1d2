/**
 * Moves a VM to another vdc, with all that holds its data. No file changes. The checks of limits.ts then apply the new vdc's quotas and grants to
 * the rows that have moved, and a reaction revokes the roles that the old one has granted for this VM.
 */
import { conflict, precondition, type RoostError } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { requireOnHost } from "../../model/cloud/cloud.ts";
import { msg } from "../../model/messages/message.ts";
import { findNetworkByName } from "../../model/network/network.ts";
import { canUseNetwork, findDefaultNetwork } from "../../model/network/tenancy.ts";
import type { Snapshot, VmConfig } from "../../model/snapshot/snapshot.ts";
import { NAME_LISTS, type NameListTable } from "../../model/vm/name-lists.ts";
import { mapContexts } from "../../model/vm/stored-user-data.ts";
import { DEFAULT_VDC, listDefinitions, type NicDefinition, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { listOwners } from "../../model/volume/owners.ts";
import { isSeenFrom } from "../../model/volume/sources.ts";
import { isWriting, listVmUses } from "../../model/volume/uses.ts";
import { findOwnerId, holdsName, type Volume } from "../../model/volume/volume.ts";
import { requireVdc } from "../access/quotas.ts";
import type { CommandResult } from "../outcome.ts";
import type { Rows, TableName } from "../tables.ts";
import { moveBackups } from "../backup/vdc.ts";
import { detachFloatingIps } from "../network/release.ts";
import type { Transaction } from "../transaction.ts";
import { isNameTaken } from "../volume/names.ts";
import { listVolumeUses, toVolumeRows } from "../volume/uses.ts";
import { rejectOverlap } from "./overlaps.ts";

interface Move {
  tx: Transaction;
  /** As it was before. */
  vm: Vm;
  from: string;
  vdc: string;
  userDataIds: Readonly<Record<string, string>>;
}

/** The tables whose rows can belong to a vdc. */
type TenantTable = { [T in TableName]: "vdc" extends keyof Rows[T] ? T : never }[TableName];

/** Its rows never name a VM, or they are history, which stays where it happened. */
const STAYS = (): null => null;
/** `moveToVdc` takes the VM's rows along. */
const MOVES = (): null => null;

/** What each table has against the move. Nothing that stays behind may still act on the VM, or silently stop protecting it. */
const BLOCKERS: { readonly [T in TenantTable]: (move: Move) => RoostError | null } = {
  volumes: MOVES,
  snapshots: MOVES,
  vmBackups: MOVES,
  userData: MOVES,
  services({ tx, vm }) {
    const service = tx.get("services", vm.member?.serviceId ?? "");
    const hint = `create a copy there with \`roost vm clone ${vm.definition.name} NAME --vdc VDC\``;
    return service === undefined ? null : refuse(vm, `it is a member of service ${service.name}`, hint);
  },
  schedules(move) {
    const [row] = move.tx.rows("schedules", ({ vmIds }) => vmIds.includes(move.vm.id));
    const others = row?.vmIds.flatMap((id) => (id === move.vm.id ? [] : (move.tx.get("vms", id)?.definition.name ?? [])));
    return row === undefined ? null : refuseNamed(move, "schedule", "schedule", { ...row, vms: others! });
  },
  firewalls: (move) => checkNamed(move, "firewalls"),
  loadBalancers: (move) => checkNamed(move, "loadBalancers"),
  floatingIps(move) {
    const [row] = move.tx.rows("floatingIps", ({ target }) => target?.vmId === move.vm.id);
    if (row === undefined) return checkNamed(move, "floatingIps");
    return refuse(move.vm, `floating IP ${row.name} leads to it`, `first run \`roost ip detach ${row.name}\``);
  },
  tasks: STAYS,
  scheduleRuns: STAYS,
  usageRecords: STAYS,
  edges: STAYS,
  networks: STAYS,
  natGateways: STAYS,
  certificates: STAYS,
  peerings: STAYS,
  vpns: STAYS,
  vpnPeers: STAYS,
};

/** @param redefine applies the rest of the request, which may give the VM the NICs and disks that it can have there */
export function moveToVdc(
  tx: Transaction,
  vm: Vm,
  to: Pick<Move, "vdc" | "userDataIds">,
  redefine: (moved: Vm) => CommandResult,
): CommandResult {
  const move: Move = { tx, vm, from: getVdcName(vm.definition), ...to };
  rejectOverlap(tx, vm, "move-to-vdc");
  requireVdc(tx, move.vdc);
  requireOnHost(tx.state, vm, "move it to another vdc");
  for (const check of Object.values(BLOCKERS)) {
    const refusal = check(move);
    if (refusal !== null) throw refusal;
  }
  const { volumes, snapshots } = listData(move);
  requireIdle(move, volumes);
  tx.emit("vm.changed", vm.id, vm.definition.name, msg("vm-left-vdc", { vdc: move.from }));
  for (const volume of volumes) moveVolume(move, volume);
  const { definition, nextDefinition, fallbackDefinition } = vm;
  tx.putVm({
    ...vm,
    definition: moveDefinition(move, definition),
    ...(nextDefinition && { nextDefinition: moveDefinition(move, nextDefinition) }),
    ...(fallbackDefinition && { fallbackDefinition: moveDefinition(move, fallbackDefinition) }),
    definitionRevision: tx.index,
  });
  tx.emit("vm.changed", vm.id, definition.name, msg("vm-changed", { fields: ["vdc"], pending: [] }));
  const result = redefine(tx.requireVm(vm.id));
  const moved = tx.requireVm(vm.id);
  requireNetworks(move, moved);
  moveFilesInPlace(move, moved);
  for (const snapshot of snapshots) moveSnapshot(move, snapshot, moved.definition.nics);
  return result;
}

function refuse({ definition }: Vm, reason: string, hint: string): RoostError {
  return precondition("vdc-move-blocked", `cannot move VM ${definition.name} to another vdc, because ${reason}`, hint);
}

function checkNamed(move: Move, table: NameListTable): RoostError | null {
  const { noun, command } = NAME_LISTS[table];
  const { name } = move.vm.definition;
  const [row] = move.tx.rows(table, ({ vdc, vms }) => vdc === move.from && vms.includes(name));
  return row === undefined ? null : refuseNamed(move, noun, command, { ...row, vms: row.vms.filter((other) => other !== name) });
}

/** @param row with the other VMs that it names */
function refuseNamed({ vm, from }: Move, noun: string, command: string, row: { name: string; vms: string[]; labels: object }): RoostError {
  const isUnused = row.vms.length === 0 && Object.keys(row.labels).length === 0;
  const fix = isUnused ? `delete ${row.name}` : `set ${row.name} --vms ${row.vms.join(",") || "none"}`;
  return refuse(vm, `${noun} ${row.name} of vdc ${from} names it`, `first run \`roost ${command} ${fix}\``);
}

/** Also what is in the trash. Templates, images and volumes that were detached have become the vdc's own. */
function listData({ tx, vm, from }: Move): { volumes: Volume[]; snapshots: Snapshot[] } {
  const isOwn = (volume: Volume): boolean =>
    volume.vmId === vm.id ||
    isKeptFor(volume, vm.id) ||
    (volume.lastVmId === vm.id &&
      volume.vmId === null &&
      volume.removed !== undefined &&
      // An earlier file of a volume goes where that volume goes.
      volume.role.kind !== "copy" &&
      (volume.removed.vm !== "" || volume.role.kind !== "standalone"));
  const own = tx.rows("volumes", (volume) => volume.vdc === from && volume.role.kind !== "in-place" && isOwn(volume));
  const ids = new Set([vm.id, ...own.map(({ id }) => id)]);
  const snapshots = tx.rows("snapshots", ({ vdc, kind, source }) => vdc === from && kind !== "template" && ids.has(source.id));
  for (const { id } of snapshots) ids.add(id);
  const copies = tx.rows(
    "volumes",
    (volume) => !ids.has(volume.id) && ids.has(findOwnerId(volume, "copy") ?? findOwnerId(volume, "snapshot") ?? ""),
  );
  return { volumes: [...own, ...copies], snapshots };
}

/** A task delivers its result to the vdc in which it began. */
function requireIdle({ tx, vm }: Move, volumes: readonly Volume[]): void {
  const ids = new Set([vm.id, ...volumes.map(({ id }) => id)]);
  const [task] = tx.rows(
    "tasks",
    ({ endedAtMs, object, uses = [] }) => endedAtMs === null && [object, ...uses].some(({ id }) => ids.has(id)),
  );
  if (task === undefined) return;
  throw refuse(
    vm,
    `its task ${task.id} (${task.action}) has not finished`,
    `wait with \`roost task watch ${task.id}\`, or cancel it with \`roost task cancel ${task.id}\``,
  );
}

function moveVolume({ tx, vm, vdc }: Move, volume: Volume): void {
  const { id, name, writerVdc } = volume;
  if (name !== undefined && holdsName(volume) && isNameTaken(tx, vdc, name))
    throw refuse(vm, `vdc ${vdc} has a volume named ${name} too`, `first rename this one with \`roost volume set ${id} --name NAME\``);
  tx.put("volumes", id, { ...volume, vdc, ...(writerVdc !== undefined && { writerVdc: vdc }), revision: tx.index });
}

/**
 * Moves a VM's backups, replica and saved memory to its new vdc, and detaches the old one's floating IPs. A reaction, because the review after a
 * recovery moves VMs too, and none of these has a record.
 */
export function followVdcChange(tx: Transaction, vmId: string, before: Vm | undefined): void {
  const vm = tx.get("vms", vmId) ?? tx.get("trash", vmId)?.vm;
  if (vm === undefined || before === undefined || vm.definition.vdc === before.definition.vdc) return;
  const vdc = getVdcName(vm.definition);
  const from = getVdcName(before.definition);
  const moved = { ...vm, movedAtMs: tx.atMs };
  const trashed = tx.get("trash", vmId);
  if (trashed === undefined) tx.putVm(moved);
  else tx.put("trash", vmId, { ...trashed, vm: moved });
  moveBackups(tx, vm, from);
  for (const volume of tx.rows("volumes", (one) => one.vdc === from && isKeptFor(one, vmId)))
    tx.put("volumes", volume.id, { ...volume, vdc, revision: tx.index });
  for (const { target } of tx.rows("floatingIps", (row) => row.vdc === from && row.target?.vmId === vmId))
    detachFloatingIps(tx, vm, target!.ip);
}

function isKeptFor(volume: Volume, vmId: string): boolean {
  return (findOwnerId(volume, "replica") ?? findOwnerId(volume, "memory")) === vmId;
}

function moveDefinition({ tx, vdc, userDataIds }: Move, { vdc: _, ...definition }: VmDefinition): VmDefinition {
  return mapContexts({ ...definition, ...(vdc !== DEFAULT_VDC && { vdc }) }, (context) => {
    const stored = tx.get("userData", context.userDataId ?? "");
    if (stored === undefined) return context;
    const userDataId = userDataIds[context.userDataId!];
    if (userDataId === undefined) throw conflict("user-data-replaced", "the user data has just been replaced", "try again");
    if (tx.get("userData", userDataId) === undefined) tx.put("userData", userDataId, { vdc, text: stored.text });
    return { ...context, userDataId };
  });
}

function isUsable({ tx, vdc }: Move, nic: NicDefinition): boolean {
  const network = findNetworkByName(tx.state, nic.network ?? "");
  return network === null || canUseNetwork(network, vdc);
}

function requireNetworks(move: Move, moved: Vm): void {
  const network = listDefinitions(moved)
    .flatMap(({ nics }) => nics)
    .find((nic) => !isUsable(move, nic))?.network;
  if (network === undefined) return;
  const { tx, vm, vdc } = move;
  const { name } = vm.definition;
  const own = findDefaultNetwork(tx.state, vdc);
  const added = own !== null && isUsable(move, { network: own } as NicDefinition) ? ` --add-nic ${own}` : "";
  const stop = vm.claim === null ? "" : `stop it with \`roost vm stop ${name} --wait\`, then `;
  throw refuse(
    vm,
    `it has a NIC in network ${network}, which vdc ${vdc} may not use`,
    `${stop}run \`roost vm set ${name} --vdc ${vdc} --remove-nic ${network}${added}\`; to keep its address instead, have an admin add ${vdc} to \`--shared-with\` of that network`,
  );
}

/** A file that only this VM writes to goes with it. It cannot keep reading any other of the old vdc's files. */
function moveFilesInPlace(move: Move, moved: Vm): void {
  const { tx, vm, from } = move;
  for (const use of listVmUses(toVolumeRows(tx), moved)) {
    if (use.source === undefined) continue;
    for (const row of tx.find("volumes", "bySourceId", use.sourceId).filter((one) => isSeenFrom(one, use.nodeId))) {
      const uses = listVolumeUses(tx, row);
      if (row.role.kind === "in-place" && isWriting(use) && uses.every(({ holder }) => holder.id === vm.id)) moveVolume(move, row);
      else if (listOwners(row, uses).includes(from)) {
        const { slot, reference, kind } = use.source;
        const fix =
          use.source.disk === undefined
            ? `roost vm edit ${vm.definition.name}`
            : `roost vm set ${vm.definition.name} ${kind === "save" ? `--save ${slot}=no` : `--remove-disk ${slot}`}`;
        const hint =
          kind === "copy"
            ? `first start it once with \`roost vm start ${vm.definition.name} --wait\`, which copies the file`
            : `first take that away with \`${fix}\``;
        throw refuse(vm, `it uses ${reference}, which stays in vdc ${from}`, hint);
      }
    }
  }
}

/** A rollback must not lead back into a network of the old vdc or onto a host bridge, so it keeps the NIC that the VM has in its place. */
function moveSnapshot(move: Move, snapshot: Snapshot, presentNics: readonly NicDefinition[]): void {
  const { tx, vdc } = move;
  const moveConfig = (config: VmConfig): VmConfig => {
    const earlier = config.definition.nics;
    const spare = presentNics.filter(({ mac }) => earlier.every((nic) => nic.mac !== mac));
    const isKept = (nic: NicDefinition): boolean =>
      nic.network === undefined ? presentNics.some(({ bridge }) => bridge === nic.bridge) : isUsable(move, nic);
    const nics = earlier.flatMap((nic) => (isKept(nic) ? nic : (spare.shift() ?? [])));
    return { ...config, definition: { ...moveDefinition(move, config.definition), nics } };
  };
  tx.put("snapshots", snapshot.id, { ...snapshot, vdc, config: snapshot.config && moveConfig(snapshot.config), revision: tx.index });
}
