/**
 * A resource kind is declared once (docs/design/api.md). Its table, commands, events, audit entries, API methods, tenant filter,
 * CLI commands and web UI are all derived from the declaration. VMs, nodes and tasks have life cycles of their own and are written by hand.
 *
 * Three shapes describe one resource: the `Message` is its public form in proto/, the `Spec` is what a command carries through the Raft log,
 * and the `Row` is the stored spec plus the status that the cluster maintains.
 */
import { capitalize, spellKind } from "../base/text/words.ts";
import type { Violation } from "../base/errors.ts";
import type { Schema } from "../base/schema.ts";
import type { Message as EventMessage } from "./messages/message.ts";
import type { Role } from "./access/rbac.ts";
import { isValidName, NAME_RULE } from "./vm/validator.ts";
import type { Secret } from "./cluster/keyring.ts";
import type { AddressRequest, EdgeRequest } from "./edge/edge.ts";
import type { Field, Questions } from "./resource-fields.ts";
import type { Vm } from "./vm/vm.ts";
import type { Loss } from "./volume/data-loss.ts";
import type { View } from "./view.ts";
import type { OnRecovery } from "./cluster/on-recovery.ts";
import { RENAMABLE_KINDS } from "./renaming.ts";

export interface ResourceSpec {
  name: string;
  /** The applier assigns it for a kind whose table is `keyedByName`. */
  id?: string;
  /** Only for kinds with the scope `owner`. */
  owner?: string;
}

export interface ResourceRow extends ResourceSpec {
  /** Raft index of the last change to the spec. */
  revision?: number;
}

export interface ResourceMessage {
  name: string;
  id: string;
  /** Only for kinds that tenants own. */
  vdc?: string;
  /** Only for kinds that can be renamed. */
  formerNames?: string[];
  revision: number;
}

/**
 * Who can see a resource, besides users with a role in the whole cluster. `cluster`: nobody. `shared`: every tenant. `{ vdc }`: tenants of
 * that vdc, or nobody if it is null. `{ sharedWith }`: tenants of those vdcs, who cannot change it. `owner` is stricter: only the user who
 * created the resource, and admins.
 */
export type Scope<Row> =
  | "cluster"
  | "shared"
  | "owner"
  | { vdc?: (row: Row) => string | null; sharedWith?: (row: Row) => readonly string[] };

/** What `toSpec` needs besides the request. The `find` functions accept a name or an id, and throw `not-found`. */
export interface SpecContext<Row> {
  /** What the caller may see. */
  view: View;
  /** Only for choosing a value that must be unique in the cluster. Never name its rows in an error. */
  unfilteredView: View;
  /** The current row in an update, undefined in a create. */
  before: Row | undefined;
  /** The fields that an update sets. */
  updated: ReadonlySet<string>;
  /** The caller's username. */
  owner: string;
  /** Whether the caller is an admin of the whole cluster. */
  isAdmin: boolean;
  newId: () => string;
  findVm: (name: string) => { id: string };
  findNode: (name: string) => { id: string };
  findNetwork: (name: string) => { id: string };
}

export interface Column<Message> {
  label: string;
  cell: (message: Message, time: { nowMs: number; format: (ms: number) => string }) => string;
  numeric?: true;
  /** Left out of narrow tables. */
  wide?: true;
}

export interface ResourceKind<
  Row extends ResourceRow = ResourceRow,
  Message extends ResourceMessage = ResourceMessage,
  Spec extends ResourceSpec = ResourceSpec,
> {
  /** As in the CLI and in `kind:` of a manifest: `port-forward`. */
  name: string;
  plural: string;
  /** The words after `roost`, if the kind is a subcommand of another command: `backup store`. */
  command?: string;
  /** One sentence for help texts and the web UI. */
  description: string;
  /** `prefix` starts the table's keys on disk and is never reused. `keyedByName`: other rows look it up by name, and its spec has no ID. */
  table: { prefix: string; readByScheduler?: true; keyedByName?: true };
  /** What a recovery or a state restore does to its rows. */
  onRecovery: OnRecovery<Row>;
  /** The most that a cluster can have, or with the scope `owner`, a user. */
  limit: number;
  scope: Scope<Spec>;
  /** The role needed to create, update and delete. `recentLogin`: an old web session may delete, but not create or update. `nodesList`: a node's certificate is enough to list them. */
  permissions: { write: Role; recentLogin?: true; nodesList?: true };
  /** The fields of the message that callers can set, besides `name`. All others are output only. */
  fields: { readonly [Name in keyof Message]?: Field };
  /** What a form asks first, such as the type, so that it shows only the fields that apply. */
  questions?: Questions<keyof Message & string>;
  /** Rarely needed fields, which the create form folds away. */
  advancedFields?: readonly (keyof Message)[];
  columns: readonly Column<Message>[];
  /** Further lines for `roost KIND show`. */
  details?: (message: Message) => [label: string, value: string][];
  /** Arguments of `roost KIND create`, for its help. */
  example: string;
  /** What a user should know before they confirm a delete. */
  deleteWarning: string;

  schema: Schema<Spec>;
  /**
   * Resolves names and fills in defaults. In an update, `input` is the current message with the caller's changes. Runs in the API, so it can
   * change between versions. @throws RoostError `invalid`
   */
  toSpec: (input: Message, context: SpecContext<Row>) => Spec;
  toMessage: (row: Row, view: View) => Message;
  /** Things that the caller should know after a create or an update. */
  warnings?: (message: Message) => string[];
  /** What an update costs, which the caller must accept. The spec's secrets are encrypted, and one that has not changed has kept its ciphertext. */
  listUpdateLosses?: (spec: Spec, view: View) => Loss[];
  /** A generated secret that only the response to a create contains. `isFile`: the CLI prints nothing else to standard output.
   * Such a kind needs a finding in ./health/keys.ts for as long as nobody has proved that they have the secret. */
  shownOnce?: (message: Message) => { label: string; value: string; warning: string; isFile?: true } | null;

  // Every node calls the rest while it applies the log, so a change in their results needs a new feature level.
  validate?: (spec: Spec, view: View, before: Row | undefined) => Violation[];
  /** @throws RoostError if a valid spec conflicts with other rows */
  checkConflicts?: (spec: Spec, view: View, before: Row | undefined) => void;
  /** The addresses to lease for it. They are released when it is deleted. Such a kind must have ids. */
  addresses?: (spec: Spec, view: View) => AddressRequest[];
  /** For what takes a free address that no manifest can name: `roost apply` creates it after everything that may ask for that address. */
  isAppliedLast?: (document: Partial<Message>) => boolean;
  /** Runs it as an edge, which holds those addresses on one node. Null while it has nothing to do. */
  edge?: (spec: Spec, view: View) => EdgeRequest | null;
  /**
   * By input field: chooses a free value if a create leaves that field empty. `toSpec` can only make a provisional choice, because concurrent
   * requests see the same view. The applier calls these to make the final one.
   */
  allocators?: Readonly<Record<string, (spec: Spec, view: View) => Spec>>;
  /** The status fields of a new row. */
  init?: (view: View, atMs: number, revision: number) => Partial<Row>;
  /** The message of the event for a create or an update. */
  summarize?: (row: Row, view: View) => EventMessage;
  /** The VMs that use it. They block a delete. */
  usedByVms?: (row: Row, view: View) => Vm[];
  /** What else blocks a delete, such as `policy web`. */
  usedBy?: (row: Row, view: View) => string[];
  /** Rows that exist even while the table does not store them. They cannot be deleted. */
  builtIn?: (view: View) => Row[];
  /** Returns the row with each secret replaced. Secrets are encrypted before they enter the log, and again at each key rotation. */
  mapSecrets?: <T extends Spec>(row: T, replace: (secret: Secret) => string) => T;
}

type KindName = Pick<ResourceKind, "name" | "plural">;

/** `port forward` */
export function kindNoun({ name }: KindName): string {
  return spellKind(name);
}

/** `port forwards` */
export function kindPluralNoun({ plural }: KindName): string {
  return spellKind(plural);
}

/** The words after `roost`: `port-forward`, `backup store`. */
export function kindCommand({ name, command }: Pick<ResourceKind, "name" | "command">): string {
  return command ?? name;
}

/** The names that the API derives from a kind: `PortForward` in `GetPortForward`, and the response fields `portForward` and `portForwards`. */
export function apiNames({ name, plural }: KindName): { type: string; typePlural: string; field: string; table: string } {
  const field = camelCase(name);
  const table = camelCase(plural);
  return { type: capitalize(field), typePlural: capitalize(table), field, table };
}

export function camelCase(text: string): string {
  return text.replaceAll(/[-_]([a-z])/g, (_match, letter: string) => letter.toUpperCase());
}

/** The vdc that a resource belongs to, or null if it belongs to the whole cluster. */
export function getResourceVdc({ scope }: Pick<ResourceKind, "scope">, row: ResourceSpec): string | null {
  return typeof scope === "object" ? (scope.vdc?.(row) ?? null) : null;
}

/** True for kinds that declare the field `vdc`. The operators of that vdc manage such a resource. */
export function isTenantKind({ fields }: { fields: object }): boolean {
  return "vdc" in fields;
}

export function isRenamable({ name }: Pick<ResourceKind, "name">): boolean {
  return RENAMABLE_KINDS.some((kind) => kind === name);
}

/** The key of the row in its table. */
export function resourceKey({ table }: Pick<ResourceKind, "table">, row: ResourceSpec): string {
  return table.keyedByName === true ? qualifiedName(row) : row.id!;
}

/** Unique within a kind: `web`, or `alice/billing` for a resource that has an owner. */
export function qualifiedName({ owner, name }: ResourceSpec): string {
  return owner === undefined ? name : `${owner}/${name}`;
}

/** Returns all rows of a kind, including built-in ones, in the same order on every node. */
export function listResources<Row extends ResourceRow>(
  kind: KindName & Pick<ResourceKind, "table"> & { builtIn?: (view: View) => Row[] },
  view: View,
): Row[] {
  const stored = view[apiNames(kind).table as keyof View] as ReadonlyMap<string, Row>;
  const builtIn = (kind.builtIn?.(view) ?? []).filter((row) => !stored.has(resourceKey(kind, row)));
  return [...builtIn, ...stored.values()].toSorted((a, b) => (resourceKey(kind, a) < resourceKey(kind, b) ? -1 : 1));
}

/** Keeps the row's name and status. */
export function replaceSpec({ schema }: ResourceKind, row: ResourceRow, spec: ResourceSpec): ResourceRow {
  const specFields = schema.kind === "object" ? schema.fields.map(([field]) => field) : [];
  const status = Object.entries(row).filter(([field]) => !specFields.includes(field));
  return { ...Object.fromEntries(status), ...spec, name: row.name };
}

export function listSecrets(kind: ResourceKind, spec: ResourceSpec): Secret[] {
  const secrets: Secret[] = [];
  kind.mapSecrets?.(spec, (secret) => {
    secrets.push(secret);
    return secret.text;
  });
  return secrets;
}

/** Returns a table's rows in the order of their keys. A Map's own order differs between nodes, so no applier may depend on it. */
export function sortedRows<Row>(table: ReadonlyMap<string, Row>): Row[] {
  return [...table.keys()].toSorted().map((key) => table.get(key)!);
}

/** Returns all validation errors of a spec. */
export function validateSpec(kind: ResourceKind, spec: ResourceSpec, view: View, before: ResourceRow | undefined): Violation[] {
  const violations = kind.validate?.(spec, view, before) ?? [];
  const isNameChecked = isValidName(spec.name) || violations.some(({ field }) => field === "name");
  return isNameChecked ? violations : [{ field: "name", message: `expected ${NAME_RULE}` }, ...violations];
}
