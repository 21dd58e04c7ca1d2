/** The resource kind `backup-store`. The API opens a store before it saves the row (src/api/backup/stores.ts). */
import { invalid, precondition, type Violation } from "../../base/errors.ts";
import { list, objectSchema, oneOf, optional, tagged, text, wholeNumber } from "../../base/schema.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import { DAY_MS, formatBytes, formatBytesExact, formatDurationExact } from "../../base/units.ts";
import { formatText } from "../messages/format.ts";
import { msg } from "../messages/message.ts";
import type { BackupStore__Output } from "../../gen/roost/v1/backup.ts";
import { indexBackupUses, isIntact, listLiveBackups } from "../backup/backup.ts";
import {
  type BackupStoreRow,
  type BackupStoreSpec,
  checkStoreOnNode,
  findFreeBytes,
  forecastFull,
  formatStoreAddress,
  getLockMs,
  isRemoteAddress,
  isStoreTask,
  listStoreFailures,
  MIN_KEY_LENGTH,
  type StoreAddress,
  type StoreSecrets,
} from "../backup/store.ts";
import { listNodes } from "../node/choose.ts";
import { type ResourceKind, sortedRows } from "../resource.ts";
import { FINISHED_STATES } from "../task/task.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { guessRegion } from "../backup/s3-region.ts";
import { chooseSessionToken } from "../cloud/session-token.ts";
import { listTiers } from "../backup/schedule.ts";
import { validateExport } from "../pool/nfs.ts";
import { isCanary } from "../self-test/canaries.ts";
import { listBackupDependencies } from "../backup/dependencies.ts";
import { findStoreCheckedAtMs, isSampled } from "../backup/scrub.ts";
import { isRecoveryKeyConfirmed } from "../cluster/cluster.ts";

/** Apart from the mount points of pools, which may have the same names. */
const NFS_MOUNT_DIR = "/mnt/roost-backups";
/** A mistyped lock cannot be undone. */
const MAX_LOCK_DAYS = 3_650;
/** A smaller number is probably missing its unit. */
const MIN_BANDWIDTH_BYTES = 2 ** 16;

export const NEVER_SHRINKS = {
  what: "the bucket has versioning, and no lifecycle rule for old versions was found, so deleting backups frees no space",
  todo: "add a rule that expires noncurrent versions, and let the access key read it, or suspend versioning",
};

export const BACKUP_STORE: ResourceKind<BackupStoreRow, BackupStore__Output, BackupStoreSpec> = {
  name: "backup-store",
  plural: "backup-stores",
  command: "backup store",
  description: "Backup stores hold VM backups in a directory, an NFS export or an S3 bucket. Adding an existing store imports its backups.",
  table: { prefix: "62" },
  // It may hold newer backups than the state lists. It is scanned at once, and until then no name stands for a backup.
  onRecovery: ({ scannedAtMs: _scanned, abortedAtMs: _aborted, ...store }) => store,
  limit: 32,
  scope: { sharedWith: ({ vdcs }) => vdcs },
  permissions: { write: "admin", recentLogin: true },
  fields: {
    path: {
      type: "text",
      label: "Directory",
      help: "directory that all nodes see under this path",
      immutable: true,
      example: "/mnt/backups",
    },
    nfs: {
      type: "text",
      label: "NFS export",
      help: `NFSv4 export that roost mounts on every node, by default in ${NFS_MOUNT_DIR}`,
      immutable: true,
      example: "nas:/export/backups",
    },
    s3: {
      type: "text",
      label: "S3 URL",
      help: "URL of an S3 bucket, instead of a directory: https://HOST/BUCKET[/PREFIX]",
      immutable: true,
      example: "https://HOST/BUCKET",
    },
    region: { type: "text", label: "S3 region", help: "region of the bucket (default: the one that the URL or the server names)" },
    accessKeyId: { type: "text", label: "S3 access key ID", help: "access key ID for the bucket" },
    secretAccessKey: { type: "text", label: "S3 secret access key", help: "secret access key for the bucket", secret: true },
    sessionToken: { type: "text", label: "S3 session token", help: "session token, if the keys are temporary", secret: true },
    lockMs: { type: "duration", label: "S3 object lock", help: "how long nobody can delete a new backup, not even you", example: "30d" },
    maxBandwidthBytes: {
      type: "bytes",
      label: "Bandwidth limit",
      help: "maximum bytes per second for all backups, copies and checks together; restores have no limit",
      example: "10MiB",
    },
    encrypt: {
      type: "boolean",
      label: "Encrypt",
      help: "encrypt the backups with a new key, which you must save (default: encrypt on NFS and S3 if the recovery key is confirmed)",
      opposite: "plaintext",
      immutable: true,
    },
    plaintext: { type: "boolean", label: "Not encrypted", help: "do not encrypt the backups; the same as --no-encrypt", immutable: true },
    key: {
      type: "text",
      label: "Encryption key",
      help: "key of an existing store or its cluster's recovery key, or your own key for a new store",
      secret: true,
    },
    vdcs: { type: "list", picks: "vdcs", label: "Tenants", help: "vdcs whose own operators can create and delete backups in this store" },
  },
  advancedFields: ["region", "sessionToken", "maxBandwidthBytes", "key", "vdcs"],
  questions: {
    Type: {
      Directory: { needs: ["path"] },
      "NFS export": { needs: ["nfs"], allows: ["path"] },
      "S3 bucket": { needs: ["s3", "accessKeyId", "secretAccessKey"], allows: ["region", "sessionToken", "lockMs"] },
    },
    Encryption: {
      "On NFS and S3, with the recovery key": {},
      "With a new key that you save": { sets: { encrypt: "true" } },
      None: { sets: { plaintext: "true" } },
    },
  },
  columns: [
    { label: "Location", cell: ({ nfs, path, s3 }) => nfs || path || s3 },
    { label: "Encrypted", cell: ({ encrypt, keyUnconfirmed }) => (keyUnconfirmed ? "key not confirmed" : encrypt ? "yes" : "no") },
    { label: "Lock", cell: ({ lockMs }) => (lockMs === 0 ? "" : formatDurationExact(lockMs)) },
    { label: "Backups", cell: ({ backupCount }) => String(backupCount), numeric: true },
    { label: "Used", cell: ({ usedBytes }) => formatBytes(usedBytes), numeric: true },
    { label: "Free", cell: ({ freeBytes }) => (freeBytes < 0 ? "" : formatBytes(freeBytes)), numeric: true },
    { label: "Full in", cell: ({ fullAtMs }, { nowMs }) => (fullAtMs === 0 ? "" : formatDaysLeft(fullAtMs - nowMs)) },
    { label: "Bandwidth limit", cell: ({ maxBandwidthBytes: bytes }) => (bytes ? `${formatBytes(bytes)}/s` : ""), wide: true },
    { label: "Tenants", cell: ({ vdcs }) => vdcs.join(","), wide: true },
    { label: "Scanned", cell: ({ scannedAtMs }, time) => (scannedAtMs === 0 ? "never" : time.format(scannedAtMs)), wide: true },
    { label: "Checked", cell: ({ checkedAtMs }, time) => (checkedAtMs === 0 ? "" : time.format(checkedAtMs)), wide: true },
    { label: "Checked by", cell: ({ checkMethod }) => checkMethod, wide: true },
    { label: "Problem", cell: ({ problems }) => problems.join("; ") },
  ],
  example: "nas --path /mnt/backups --encrypt",
  deleteWarning: "Its backups will stay in the store, but the cluster will forget them, and the store's credentials and encryption key.",

  schema: objectSchema<BackupStoreSpec>({
    id: text,
    name: text,
    address: tagged("kind", {
      dir: { path: text, nfs: optional(text) },
      s3: { endpoint: text, region: text, bucket: text, prefix: text, accessKeyId: text, lockMs: optional(wholeNumber) },
    }),
    secrets: objectSchema<StoreSecrets>({ key: optional(text), secretAccessKey: optional(text), sessionToken: optional(text) }),
    keyUnconfirmed: optional(oneOf(true)),
    encryptionChoice: optional(oneOf("default", "none")),
    vdcs: list(text),
    maxBandwidthBytes: optional(wholeNumber),
    markerId: text,
  }),
  toSpec(input, { before, newId, unfilteredView: { cluster } }) {
    const given = input.key.trim();
    if (given !== "" && given.length < MIN_KEY_LENGTH) throw invalid("key", `expected at least ${MIN_KEY_LENGTH} characters`);
    if (before === undefined && input.plaintext && input.encrypt) throw invalid("plaintext", "cannot be combined with encryption");
    const address = readAddress(input);
    // Only a key that is known to be saved may stand between the operator and their backups.
    const isDefault = !input.encrypt && !input.plaintext && isRemoteAddress(address) && cluster !== null && isRecoveryKeyConfirmed(cluster);
    const choice = given !== "" ? undefined : isDefault ? "default" : input.plaintext ? "none" : undefined;
    const encryptionChoice = before === undefined ? choice : before.encryptionChoice;
    const isGenerated = input.encrypt || encryptionChoice === "default";
    // Two random UUIDs have 244 random bits.
    const key = given || before?.secrets.key || (isGenerated ? `roost-backup-key-${(newId() + newId()).replaceAll("-", "")}` : "");
    const secretAccessKey = input.secretAccessKey.trim() || before?.secrets.secretAccessKey;
    const token = chooseSessionToken(input.sessionToken, input.secretAccessKey.trim() !== "", before?.secrets.sessionToken);
    return {
      id: before?.id ?? newId(),
      name: input.name,
      address,
      ...(encryptionChoice !== undefined && { encryptionChoice }),
      secrets: { ...(key !== "" && { key }), ...(secretAccessKey !== undefined && { secretAccessKey }), ...token },
      ...(given === "" && (before === undefined ? input.encrypt : before.keyUnconfirmed === true) && { keyUnconfirmed: true as const }),
      vdcs: [...new Set(input.vdcs)].toSorted(),
      ...(input.maxBandwidthBytes ? { maxBandwidthBytes: input.maxBandwidthBytes } : {}),
      markerId: before?.markerId ?? "",
    };
  },
  toMessage(store, view) {
    const { id, name, address, secrets, vdcs, usedBytes = 0, scannedAtMs = 0, createdAtMs, revision } = store;
    const location =
      address.kind === "dir"
        ? { path: address.path, nfs: address.nfs ?? "", s3: "", region: "", accessKeyId: "" }
        : { path: "", nfs: "", s3: formatStoreAddress(address), region: address.region, accessKeyId: address.accessKeyId };
    const status = {
      backupCount: [...(view.vmBackupsByStore.get(id) ?? [])].filter((one) => !isCanary(view.vmBackups.get(one))).length,
      usedBytes,
      freeBytes: findFreeBytes(view, store) ?? -1,
      fullAtMs: forecastFull(store) ?? 0,
      scannedAtMs,
      checkedAtMs: findStoreCheckedAtMs(view, store) ?? 0,
      checkMethod: isSampled(store) ? "server checksums and a sample" : "reading all data",
      keepsDeletedData: store.keepsDeletedData === true,
      problems: [...listStoreProblems(view, store), ...describeLostBackups(view, store)],
    };
    return {
      id,
      name,
      formerNames: store.formerNames ?? [],
      ...location,
      lockMs: getLockMs(store),
      ...(store.maxBandwidthBytes !== undefined && { maxBandwidthBytes: store.maxBandwidthBytes }),
      secretAccessKey: "",
      sessionToken: "",
      encrypt: secrets.key !== undefined,
      plaintext: secrets.key === undefined,
      key: "",
      keyUnconfirmed: store.keyUnconfirmed === true,
      vdcs,
      ...status,
      createdAtMs,
      revision,
    };
  },
  warnings: ({ problems, scannedAtMs, keepsDeletedData }) => [
    ...problems,
    ...(keepsDeletedData ? [`${NEVER_SHRINKS.what}; ${NEVER_SHRINKS.todo}`] : []),
    ...(scannedAtMs === 0 ? ["if the store already holds backups, they are listed once its first scan has finished"] : []),
  ],
  shownOnce: ({ name, key }) =>
    key === ""
      ? null
      : {
          label: "Encryption key",
          value: key,
          warning: `Save the encryption key outside the cluster now, then run \`roost backup store confirm-key ${name}\`. If the cluster is lost, you need it or the recovery key to restore the backups.`,
        },
  validate: (store, view, before) => [
    ...validateAddress(store),
    ...validateLock(getLockMs(store), getLockMs(before ?? store)),
    ...((store.maxBandwidthBytes ?? Infinity) < MIN_BANDWIDTH_BYTES
      ? [{ field: "maxBandwidthBytes", message: `expected at least ${formatBytesExact(MIN_BANDWIDTH_BYTES)} per second, such as 10MiB` }]
      : []),
    ...store.vdcs
      .filter((vdc) => vdc !== DEFAULT_VDC && !view.vdcs.has(vdc) && before?.vdcs.includes(vdc) !== true)
      .map((vdc) => ({ field: "vdcs", message: `vdc ${vdc} does not exist` })),
  ],
  checkConflicts({ id, address, markerId }, view) {
    const location = formatStoreAddress(address);
    const others = sortedRows(view.backupStores).filter((other) => other.id !== id);
    const twin = others.find((other) => formatStoreAddress(other.address) === location || (markerId !== "" && other.markerId === markerId));
    if (twin !== undefined) throw precondition("store-exists", `${location} is backup store ${twin.name}, or a copy of it`);
    if (address.kind !== "dir") return;
    const isOverlapping = (path?: string, nfs?: string): boolean => overlaps(path, location) || overlaps(nfs, address.nfs);
    const pool = sortedRows(view.pools).find(({ path, settings }) => isOverlapping(path, settings?.["nfs"]));
    const store = others.find((other) => other.address.kind === "dir" && isOverlapping(other.address.path, other.address.nfs));
    if (pool === undefined && store === undefined) return;
    const owner = pool === undefined ? `backup store ${store?.name}` : `pool ${pool.name}`;
    throw precondition(
      "directory-overlap",
      `${address.nfs ?? location} overlaps the directory of ${owner}`,
      "give each backup store its own directory",
    );
  },
  summarize: ({ address, secrets }) =>
    msg("backup-store", { address: formatStoreAddress(address), isEncrypted: secrets.key !== undefined }),
  usedByVms: ({ id }, view) =>
    [...view.vms.values()].filter((vm) =>
      listBackupDependencies(view, vm).some(({ backupId }) => view.vmBackups.get(backupId)?.storeId === id),
    ),
  usedBy: (store, view) => [
    ...[...view.backupSchedules.values()]
      .flatMap(listTiers)
      .filter(({ storeId }) => storeId === store.id)
      .map(({ name }) => `backup schedule ${name}`),
    ...[...indexBackupUses(view)].flatMap(([backupId, users]) => (view.vmBackups.get(backupId)?.storeId === store.id ? users : [])),
    // The store's own tasks end with it.
    ...[...view.tasks.values()]
      .filter((task) => task.action === "backup" && !FINISHED_STATES.has(task.state) && isStoreTask(task, store))
      .map(({ id }) => `task ${id}`),
  ],
  mapSecrets(store, replace) {
    const secrets = Object.entries<string>({ ...store.secrets }).map(([name, value]) => [
      name,
      replace({ place: `backup-store/${store.id}/${name}`, text: value }),
    ]);
    return { ...store, secrets: Object.fromEntries(secrets) as StoreSecrets };
  },
};

export function formatDaysLeft(leftMs: number): string {
  return leftMs < DAY_MS ? "less than a day" : formatCount(Math.round(leftMs / DAY_MS), "day");
}

function readAddress({ name, path: given, nfs, s3, region, accessKeyId, lockMs }: BackupStore__Output): StoreAddress {
  const path = given || (nfs && `${NFS_MOUNT_DIR}/${name}`);
  if ((path === "") === (s3 === "")) throw invalid("path", "expected either a directory, an NFS export or the URL of an S3 bucket");
  if (s3 === "" && lockMs !== 0) throw invalid("lockMs", "applies only to an S3 bucket");
  if (path !== "") return { kind: "dir", path: path.replace(/(?<=.)\/$/, ""), ...(nfs !== "" && { nfs }) };
  return readBucketAddress({ s3, region, accessKeyId, lockMs });
}

type BucketFields = Pick<BackupStore__Output, "s3" | "region" | "accessKeyId" | "lockMs">;

export function readBucketAddress({ s3, region, accessKeyId, lockMs }: BucketFields): StoreAddress & { kind: "s3" } {
  const url = URL.parse(s3);
  const [bucket, ...prefix] = url?.pathname.split("/").filter((part) => part !== "") ?? [];
  // The error does not quote the URL, which may contain credentials.
  if (
    url === null ||
    !["https:", "http:"].includes(url.protocol) ||
    bucket === undefined ||
    `${url.username}${url.password}${url.search}` !== ""
  )
    throw invalid(
      "s3",
      "expected https://HOST/BUCKET or https://HOST/BUCKET/PREFIX",
      "for AWS, use https://s3.REGION.amazonaws.com/BUCKET",
    );
  const lock = lockMs !== 0 && { lockMs };
  return {
    kind: "s3",
    endpoint: url.origin,
    region: region || guessRegion(url.hostname),
    bucket,
    prefix: prefix.join("/"),
    accessKeyId,
    ...lock,
  };
}

function validateAddress({ address, secrets }: BackupStoreSpec): Violation[] {
  if (address.kind === "dir") {
    if (secrets.sessionToken !== undefined) return [{ field: "sessionToken", message: "applies only to an S3 bucket" }];
    const message = address.nfs === undefined ? null : validateExport(address.nfs);
    if (message !== null) return [{ field: "nfs", message }];
    const isNormalized = /^(?:\/[^/\0]+)+$/.test(address.path) && !/\/\.\.?(?:\/|$)/.test(address.path);
    return isNormalized ? [] : [{ field: "path", message: "expected an absolute path without . or .., such as /mnt/backups" }];
  }
  return [
    ...(address.accessKeyId === "" ? [{ field: "accessKeyId", message: "is required for an S3 store" }] : []),
    ...(secrets.secretAccessKey === undefined ? [{ field: "secretAccessKey", message: "is required for an S3 store" }] : []),
  ];
}

function validateLock(lockMs: number, beforeMs: number): Violation[] {
  // With a lock, a store reads the versions of its objects, so it may see other backups than without.
  if ((lockMs === 0) !== (beforeMs === 0)) return [{ field: "lockMs", message: "cannot be turned on or off after the store was created" }];
  const isValid = lockMs === 0 || (lockMs >= DAY_MS && lockMs <= MAX_LOCK_DAYS * DAY_MS);
  return isValid ? [] : [{ field: "lockMs", message: `expected 1 to ${MAX_LOCK_DAYS} days` }];
}

function overlaps(a: string | undefined, b: string | undefined): boolean {
  if (a === undefined || b === undefined) return false;
  return `${a}/`.startsWith(`${b}/`) || `${b}/`.startsWith(`${a}/`);
}

/** These have findings of their own. */
function describeLostBackups(view: View, { id }: BackupStoreRow): string[] {
  const byState = Map.groupBy(
    listLiveBackups(view, id).filter((backup) => !isIntact(backup)),
    ({ missing }) => (missing === true ? "missing" : "damaged"),
  );
  return Array.from(byState, ([state, { length }]) => `${formatCount(length, "backup")} ${length === 1 ? "is" : "are"} ${state}`);
}

/** Returns each problem once, with the nodes that have it. */
export function listStoreProblems(view: View, store: BackupStoreRow): string[] {
  const nodes = listNodes(view.nodes.values(), { state: "responsive" });
  const byProblem = Map.groupBy(nodes, (node) => checkStoreOnNode(store, node));
  const byMessage = Map.groupBy(listStoreFailures(store), ({ message }) => formatText(message));
  return [
    ...[...byProblem].flatMap(([problem, affected]) =>
      problem === null ? [] : [`${formatList(affected.map(({ name }) => name))} cannot use it: ${problem}`],
    ),
    ...[...byMessage].map(([message, failures]) => {
      const taskIds = failures.flatMap(({ taskId }) => taskId ?? []);
      return taskIds.length === 0 ? message : `${taskIds.length === 1 ? "task" : "tasks"} ${formatList(taskIds)} failed: ${message}`;
    }),
    ...(store.unreadable ? [`${formatCount(store.unreadable, "backup")} cannot be read`] : []),
    ...(findFreeBytes(view, store) === 0 ? ["it is full"] : []),
  ];
}
