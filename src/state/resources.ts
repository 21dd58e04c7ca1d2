/** Applies the create, update and delete commands of every declared resource kind (src/model/resource.ts). */
import { alreadyExists, conflict, exhausted, invalid, notFound, precondition, throwIfInvalid } from "../base/errors.ts";
import { formatList } from "../base/text/words.ts";
import { isDeepEqual } from "../model/vm/validate.ts";
import {
  apiNames,
  getResourceVdc,
  isRenamable,
  isTenantKind,
  kindCommand,
  kindNoun,
  listResources,
  listSecrets,
  qualifiedName,
  replaceSpec,
  resourceKey,
  type ResourceKind,
  type ResourceRow,
  type ResourceSpec,
  validateSpec,
} from "../model/resource.ts";
import { findKind, listResourceUsers, type ResourceRows, type ResourceTable } from "../model/resources.ts";
import type { ChangeList } from "../model/messages/changes.ts";
import { msg } from "../model/messages/message.ts";
import { forgetStore } from "./backup/store-tasks.ts";
import { forgetReceiver } from "./cluster/alerts.ts";
import { syncEdge } from "./edge/edges.ts";
import { forgetPoolVolumes } from "./pool/pools.ts";
import { requireSealedText } from "./cluster/secrets.ts";
import { revokePoolGrants, revokeVdcGrants } from "./access/grants.ts";
import { requireVdc } from "./access/quotas.ts";
import { forgetVdc, revokeVdcRoles } from "./access/vdcs.ts";
import type { Command } from "./commands.ts";
import type { CommandResult } from "./outcome.ts";
import type { Transaction } from "./transaction.ts";
import { deriveVolumeId } from "../model/volume/names.ts";
import { forgetWriter } from "./volume/foreign-files.ts";
import { forgetPoolRecords } from "./recovery/differences.ts";
import { releaseFormerName } from "./rename.ts";

/** Cleans up the rows of other tables that refer to a deleted resource. It may throw to refuse the delete. */
const ON_DELETE: { [Table in ResourceTable]?: (tx: Transaction, row: ResourceRows[Table]) => void } = {
  backupStores: forgetStore,
  pools(tx, pool) {
    forgetPoolVolumes(tx, pool);
    forgetPoolRecords(tx, pool);
    revokePoolGrants(tx, pool);
  },
  receivers: forgetReceiver,
  vdcs(tx, vdc) {
    forgetVdc(tx, vdc);
    revokeVdcRoles(tx, vdc);
    revokeVdcGrants(tx, vdc);
    forgetWriter(tx, vdc);
  },
};

export function createResource(tx: Transaction, command: Omit<Command<"resource.create">, "type">): CommandResult {
  const kind = requireKind(command.kind);
  tx.requireCluster();
  const allocators = Object.entries(kind.allocators ?? {}).filter(([field]) => command.allocate?.includes(field) === true);
  // The allocators rely on a valid spec.
  if (allocators.length > 0) validate(tx, kind, command.spec, undefined);
  const spec = allocators.reduce((chosen, [, allocate]) => allocate(chosen, tx.state), command.spec);
  validate(tx, kind, spec, undefined);
  const others = listResources(kind, tx.state).filter(({ owner }) => owner === spec.owner);
  if (others.some((other) => other.name === spec.name || resourceKey(kind, other) === resourceKey(kind, spec)))
    throw alreadyExists(kindNoun(kind), spec.name);
  if (others.length >= kind.limit) {
    const hint = `delete one with \`roost ${kindCommand(kind)} delete NAME\``;
    throw exhausted("too-many-resources", `${kindNoun(kind)} limit reached (${kind.limit})`, hint);
  }
  kind.checkConflicts?.(spec, tx.state, undefined);
  if (isRenamable(kind)) releaseFormerName(tx, tableName(kind), spec.name);
  const id = kind.table.keyedByName === true ? deriveResourceId(tx, kind, spec) : spec.id!;
  const row = { ...spec, ...kind.init?.(tx.state, tx.atMs, tx.index), id, createdAtMs: tx.atMs, revision: tx.index };
  return write(tx, kind, row, "created");
}

/** The time tells apart two histories that a restore of the state has split. */
function deriveResourceId(tx: Transaction, kind: ResourceKind, spec: ResourceSpec): string {
  return deriveVolumeId(`${tx.requireCluster().id}/${kind.name}/${qualifiedName(spec)}/${tx.index}/${tx.atMs}`);
}

/** Replaces the spec and keeps the status. An update that changes nothing keeps the revision and emits no event. */
export function updateResource(tx: Transaction, { kind: name, spec, ifRevision, values }: Command<"resource.set">): CommandResult {
  const kind = requireKind(name);
  const before = requireRow(tx, kind, resourceKey(kind, spec), ifRevision);
  const row = replaceSpec(kind, before, spec);
  if (isDeepEqual(row, before)) return { ids: [resourceKey(kind, row)] };
  validate(tx, kind, spec, before);
  kind.checkConflicts?.(spec, tx.state, before);
  return write(tx, kind, { ...row, revision: tx.index }, "changed", values);
}

export function deleteResource(tx: Transaction, { kind: name, key, ifId, ifRevision }: Command<"resource.delete">): CommandResult {
  const kind = requireKind(name);
  const row = requireRow(tx, kind, key, ifRevision);
  if (ifId !== undefined && ifId !== row.id) throw notFound(kindNoun(kind), ifId);
  const subject = `${kindNoun(kind)} ${row.name}`;
  if (kind.builtIn?.(tx.state).some((builtIn) => resourceKey(kind, builtIn) === key) === true)
    throw precondition("built-in", `${subject} is built in and cannot be deleted`);
  const users = listResourceUsers(tx.state, kind, row);
  if (users.length > 0) throw precondition("in-use", `${subject} is used by ${formatList(users)}`, "delete those first");
  (ON_DELETE[tableName(kind)] as ((tx: Transaction, row: ResourceRow) => void) | undefined)?.(tx, row);
  return write(tx, kind, row, "deleted");
}

function validate(tx: Transaction, kind: ResourceKind, spec: ResourceSpec, before: ResourceRow | undefined): void {
  const vdc = isTenantKind(kind) ? getResourceVdc(kind, spec) : null;
  if (vdc !== null) requireVdc(tx, vdc);
  if (isTenantKind(kind) && before !== undefined && getResourceVdc(kind, before) !== vdc)
    throw invalid("vdc", `cannot be changed after the ${kindNoun(kind)} is created`);
  throwIfInvalid(validateSpec(kind, spec, tx.state, before));
  for (const { text } of listSecrets(kind, spec)) requireSealedText(tx, text);
}

function write(
  tx: Transaction,
  kind: ResourceKind,
  row: ResourceRow,
  change: "created" | "changed" | "deleted",
  values?: ChangeList,
): CommandResult {
  const key = resourceKey(kind, row);
  tx.put(tableName(kind), key, change === "deleted" ? null : (row as never));
  syncEdge(tx, kind, row, change === "deleted");
  const summary = (change === "deleted" ? undefined : kind.summarize?.(row, tx.state)) ?? msg(change);
  tx.emit(`${kind.name}.${change}`, key, row.name, values === undefined ? summary : msg("values-changed", values));
  // Tenants see only the events that name one of their vdcs.
  const vdc = getResourceVdc(kind, row);
  if (vdc !== null) tx.assignLastEvent(vdc);
  return { ids: [key] };
}

function requireRow(tx: Transaction, kind: ResourceKind, key: string, ifRevision: number | undefined): ResourceRow {
  const row = listResources(kind, tx.state).find((one) => resourceKey(kind, one) === key);
  if (row === undefined) throw notFound(kindNoun(kind), key);
  const { revision = 0 } = row;
  if (ifRevision === undefined || ifRevision === revision) return row;
  const hint = "someone else changed it; reload it and try again";
  throw conflict("revision-mismatch", `${kindNoun(kind)} ${qualifiedName(row)} is at revision ${revision}, not ${ifRevision}`, hint);
}

/** The command's schema has already checked the name. */
function requireKind(name: string): ResourceKind {
  const kind = findKind(name);
  if (kind === undefined) throw new TypeError(`unknown resource kind ${name}`);
  return kind;
}

function tableName(kind: ResourceKind): ResourceTable {
  return apiNames(kind).table as ResourceTable;
}
