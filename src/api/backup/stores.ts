/** What the API does besides saving the row when a backup store is created or changed. */
import { alreadyExists, asRoostError, denied, invalid, precondition, wrongNode } from "../../base/errors.ts";
import { type BackupStoreRow, checkStoreOnNode, hasSeenStore, isExposedStore, type StoreSecrets } from "../../model/backup/store.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { BACKUP_STORE } from "../../model/resources/backup-store.ts";
import { decryptStoreSecrets } from "../../cluster/secrets/resource-secrets.ts";
import type { View } from "../../model/view.ts";
import { type CallContext, readState } from "../context.ts";
import { waitForNodes } from "../wait-for-nodes.ts";
import { isHostRoot } from "../auth/authenticate.ts";
import { findResource } from "../lookup.ts";
import type { ResourceKind } from "../../model/resource.ts";
import { voterRequiredError } from "../../state/authorization.ts";
import { ignoring } from "../../base/failures.ts";
import { parseRecoveryKey } from "../../cluster/secrets/recovery-key.ts";
import { isRecoveryKeyConfirmed } from "../../model/cluster/cluster.ts";

/** Opens the store with its new settings, which initializes an empty location. Returns the spec with the id in the store's marker. */
export async function openNewStore(
  spec: BackupStoreRow,
  before: BackupStoreRow | undefined,
  view: View,
  context: CallContext,
): Promise<BackupStoreRow> {
  if (before !== undefined && isDeepEqual([spec.address, spec.secrets], [before.address, before.secrets])) return spec;
  if (before?.keyUnconfirmed === true && spec.keyUnconfirmed !== true) requireSameKey(spec, before, view, context);
  // Nothing is initialized for a request that the applier would refuse.
  if (view.nodes.get(context.nodeId)?.role !== "voter") throw voterRequiredError(view, context.nodeId, "it cannot set up a backup store");
  if (before === undefined && [...view.backupStores.values()].some(({ name }) => name === spec.name))
    throw alreadyExists("backup store", spec.name);
  BACKUP_STORE.checkConflicts?.(spec, view, before);
  if (spec.address.kind === "dir") {
    if (view.nodes.get(context.nodeId)?.witness === true)
      throw wrongNode("witness", "a witness cannot check a backup store", "use another voter");
    const refusal = await context.subsystems.host.checkPoolPath(spec.address.path);
    if (refusal !== null) throw refusal;
  }
  if (before !== undefined) return await openStore(spec, decryptStoreSecrets(context.vault, view, spec), context);
  const keyed = await replaceRecoveryKey(spec, view, context);
  try {
    return await openStore(keyed, keyed.secrets, context);
  } catch (thrown) {
    const { fault } = asRoostError(thrown);
    const isExisting = fault.kind === "denied" && ["store-not-encrypted", "wrong-store-key"].includes(fault.code);
    if (spec.encryptionChoice !== "default" || !isExisting) throw thrown;
    // The default applies only to an empty location.
    const { encryptionChoice: _, ...plain } = spec;
    const { key: __, ...secrets } = spec.secrets;
    return await openStore({ ...plain, secrets }, secrets, context);
  }
}

/** @param secrets in plain text. In the spec, one that was carried over from the row is still encrypted. */
async function openStore(spec: BackupStoreRow, secrets: StoreSecrets, { isDryRun, subsystems }: CallContext): Promise<BackupStoreRow> {
  if (isDryRun === true) return await subsystems.backupStores.probe(spec, secrets).then(() => spec);
  return { ...spec, markerId: await subsystems.backupStores.check(spec, secrets) };
}

/** A recovery key may stand for the key of an existing store. It opens much more than that store, so it is never saved. */
async function replaceRecoveryKey(spec: BackupStoreRow, view: View, context: CallContext): Promise<BackupStoreRow> {
  const holder = ignoring("invalid", () => parseRecoveryKey(spec.secrets.key ?? ""));
  // A dry run mounts nothing.
  if (holder === undefined || (context.isDryRun === true && "nfs" in spec.address)) return spec;
  const key = await context.subsystems.backupStores.recoverKey(spec, spec.secrets, holder);
  if (key !== null) return { ...spec, secrets: { ...spec.secrets, key } };
  if (holder.publicKey !== view.cluster?.keyring?.recovery?.publicKey) return spec;
  throw invalid("key", "is the recovery key, which opens no store in this location", "for a new store, use `--encrypt` instead");
}

/** Says what a new store depends on, because the operator may not have chosen it. */
export function describeStoreKeys(spec: BackupStoreRow, before: BackupStoreRow | undefined, view: View): string[] {
  const { cluster } = view;
  if (before !== undefined || cluster === null || isRecoveryKeyConfirmed(cluster)) return [];
  const step = `run \`roost cluster recovery-key ${cluster.keyring?.recovery === undefined ? "create" : "confirm"}\``;
  return [
    ...(isExposedStore(spec)
      ? [`the store is not encrypted, because no recovery key is confirmed; ${step} before you create a store, or pass \`--encrypt\``]
      : []),
    ...(view.backupStores.size === 0 ? [`the cluster state can be restored from this store only with the recovery key; ${step}`] : []),
  ];
}

function requireSameKey({ secrets }: BackupStoreRow, before: BackupStoreRow, view: View, { vault }: CallContext): void {
  if (secrets.key === decryptStoreSecrets(vault, view, before).key) return;
  const hint = `get the key again with \`roost backup store show-key ${before.name}\``;
  throw invalid("key", `is not the key of backup store ${before.name}`, hint);
}

/** The key and a copy of the store reveal every VM's data. So once it is known to be saved, a stolen admin login cannot get it. */
export async function revealKeyAgain({ store: name }: { store: string }, context: CallContext): Promise<{ key: string }> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const store = findResource(BACKUP_STORE as unknown as ResourceKind, [...view.backupStores.values()], name, "use") as BackupStoreRow;
  if (store.secrets.key === undefined) throw precondition("store-not-encrypted", `backup store ${store.name} is not encrypted`);
  if (store.keyUnconfirmed !== true && !isHostRoot(context.identity)) {
    const hint = `run \`roost backup store show-key ${store.name}\` as root on a voter`;
    throw denied("root-required", `the key of backup store ${store.name} has been confirmed, so only root on a voter can show it`, hint);
  }
  return { key: context.isDryRun === true ? "" : (decryptStoreSecrets(context.vault, view, store).key ?? "") };
}

/** Waits a moment for the nodes to look at the store and for its first scan, so that the response can report on both. */
export function waitForStore({ id }: BackupStoreRow, context: CallContext): Promise<void> {
  return waitForNodes(context, (node) => {
    const store = context.store.view().backupStores.get(id);
    if (store === undefined) return true;
    return (store.scannedAtMs ?? store.abortedAtMs) !== undefined && (hasSeenStore(store, node) || checkStoreOnNode(store, node) !== null);
  });
}

/** Returns a generated key to the caller who created the store. */
export function revealKey(store: BackupStoreRow, request: Record<string, unknown>, context: CallContext): object {
  if (store.keyUnconfirmed !== true || request["key"] !== "" || context.isDryRun === true) return {};
  return { key: decryptStoreSecrets(context.vault, context.store.view(), store).key };
}
