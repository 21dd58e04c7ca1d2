/** Asks the cluster which backups `roost restore` should take. */
import { RoostError } from "../../../base/errors.ts";
import { settled, ignore } from "../../../base/failures.ts";
import type { Backup__Output, BackupChoice__Output, GetBackupChoicesResponse__Output } from "../../../gen/roost/v1/backup.ts";
import type { Task__Output } from "../../../gen/roost/v1/task.ts";
import { followTask } from "../../client/follow-task.ts";
import { listObjects } from "../../client/objects.ts";
import { type Session, startGivenTimeout } from "../../client/session.ts";
import { isDryRun, printWarnings } from "../../io.ts";

const ANOTHER_STORE = ", or choose another store with `--store`";
/** By the code of a refusal. */
const OTHER_ANSWERS: Readonly<Record<string, string>> = {
  "ambiguous-backup": ", or choose a cluster with `--from-cluster`",
  "newest-backup-unreachable": ANOTHER_STORE,
  "store-not-scanned": ANOTHER_STORE,
};

/** Also prints the warnings that concern all of them. @param vm empty for all VMs */
export async function fetchChoices(
  session: Session,
  vm: string,
  { store = "", fromCluster: cluster = "" }: { store?: string; fromCluster?: string },
): Promise<BackupChoice__Output[]> {
  const { client, io, waitMs } = session;
  const ask = (): Promise<GetBackupChoicesResponse__Output> =>
    client.call("BackupService", "GetBackupChoices", { vm, store, cluster }, { timeoutMs: waitMs, signal: io.signal });
  const first = await settled(ask());
  const stale = isDryRun(io) ? [] : await listStaleStores(session, first?.choices ?? [], store);
  await Promise.all(stale.map((name) => scanStore(session, name)));
  const { choices, warnings } = first !== undefined && stale.length === 0 ? first : await ask();
  printWarnings(io, warnings);
  return choices;
}

/**
 * The stores to scan before a choice can be trusted. Another cluster may have taken over a VM that does not exist here. This one learns of its
 * backups only by a scan, and the last one may be a day old. They may be in any store.
 */
async function listStaleStores(session: Session, choices: readonly BackupChoice__Output[], only: string): Promise<string[]> {
  const isAnyAbsent = choices.some(({ vmExists, backup }) => !vmExists || backup?.foreign === true);
  const awaitsScan = choices.some(({ refusal }) => refusal?.code === "store-not-scanned");
  const { backupStores } = await session.call("ResourceService", "ListBackupStores", {});
  return backupStores
    .filter(({ name }) => only === "" || only === name)
    .filter(({ scannedAtMs }) => choices.length === 0 || isAnyAbsent || (awaitsScan && scannedAtMs === 0))
    .map(({ name }) => name);
}

/** A restore is urgent, so it uses the last scan if the store is busy or fails, or if the user may not scan it. */
async function scanStore(session: Session, name: string): Promise<void> {
  const { io } = session;
  const open = (await listOpenTasks(session)).filter(({ objectKind, objectName }) => objectKind === "backup-store" && objectName === name);
  const other = open.find(({ action }) => action !== "scan-backups" && action !== "record-names");
  if (other !== undefined) return printWarnings(io, [`store ${name} is busy with task ${other.id}, so its last scan is used`]);
  const scan = async (): Promise<boolean> => {
    const id =
      open.find(({ action }) => action === "scan-backups")?.id ??
      (await session.call("BackupService", "ScanBackupStore", { store: name }).catch(ignore("denied")))?.taskId;
    if (id !== undefined) await followTask(session, { id, name });
    return true;
  };
  const checkTimeout = startGivenTimeout(session, `scanning store ${name}`, "the scan continues; try again with a longer `--timeout`");
  const isDone = await settled(scan());
  io.signal.throwIfAborted();
  if (isDone === true) return;
  checkTimeout();
  printWarnings(io, [`store ${name} could not be scanned, so its last scan is used`]);
}

/** Waits until they have ended, whatever their result. Throws if one cannot be followed to its end, because its VM would count as restored. */
export async function followOpenRestores(session: Session): Promise<void> {
  for (const task of (await listOpenTasks(session)).filter(({ action }) => action === "restore")) {
    await followTask(session, { id: task.id, name: task.objectName }).catch(async (thrown: unknown) => {
      session.io.signal.throwIfAborted();
      if ((await listOpenTasks(session)).some(({ id }) => id === task.id)) throw thrown;
    });
    session.io.signal.throwIfAborted();
  }
}

function listOpenTasks(session: Session): Promise<Task__Output[]> {
  return listObjects(session, "task", { states: ["open"] });
}

/** @throws RoostError the refusal, with the flags that answer it */
export function requireChosen({ backup, refusal }: Pick<BackupChoice__Output, "backup" | "refusal">): Backup__Output {
  if (refusal === null) return backup!;
  const { code, message, hint } = refusal;
  // All other hints end with the advice to choose a backup by its ID.
  const flags = code === "no-reachable-backup" ? "" : ` with \`--backup\`${OTHER_ANSWERS[code] ?? ""}`;
  throw new RoostError({ kind: "precondition", code, reason: message }, hint + flags);
}
