/** Asks the cluster which backups `roost restore` should take. */
import { RoostError } from "../../../base/errors.ts";
import { settled } from "../../../base/failures.ts";
import type { Backup__Output, BackupChoice__Output } from "../../../gen/roost/v1/backup.ts";
import { followTask } from "../../client/follow-task.ts";
import { listObjects } from "../../client/objects.ts";
import type { Session } from "../../client/session.ts";
import { isDryRun } from "../../io.ts";

const ANOTHER_STORE = ", or choose another store with `--store`";
/** By the code of a refusal. */
const OTHER_ANSWERS: Readonly<Record<string, string>> = {
  "ambiguous-backup": ", or choose a cluster with `--from-cluster`",
  "newest-backup-unreachable": ANOTHER_STORE,
  "store-not-scanned": ANOTHER_STORE,
};

/** @param vm empty for all VMs */
export async function fetchChoices(
  session: Session,
  vm: string,
  { store = "", fromCluster: cluster = "" }: { store?: string; fromCluster?: string },
): Promise<BackupChoice__Output[]> {
  const { client, io, waitMs } = session;
  const ask = async (): Promise<BackupChoice__Output[]> =>
    (await client.call("BackupService", "GetBackupChoices", { vm, store, cluster }, { timeoutMs: waitMs, signal: io.signal })).choices;
  let choices = await ask();
  if (choices.some(({ refusal }) => refusal?.code === "store-not-scanned")) {
    await followOpenTasks(session, ["scan-backups"]);
    choices = await ask();
  }
  // This cluster learns of another one's backups only by a scan, and the last one may be a day old.
  const wanted = choices.filter(({ vmExists }) => vm !== "" || !vmExists);
  const shared = new Set(wanted.flatMap(({ backup }) => (backup?.foreign === true ? backup.store : [])));
  if (shared.size === 0 || isDryRun(io)) return choices;
  for (const name of shared) {
    const { taskId } = await session.call("BackupService", "ScanBackupStore", { store: name });
    await followTask(session, { id: taskId, name });
  }
  return await ask();
}

/** Waits until they have ended, whatever their result. */
export async function followOpenTasks(session: Session, actions: readonly string[]): Promise<void> {
  for (const task of await listObjects(session, "task", { states: ["open"] }))
    if (actions.includes(task.action)) {
      await settled(followTask(session, { id: task.id, name: task.objectName }));
      session.io.signal.throwIfAborted();
    }
}

/** @throws RoostError the refusal, with the flags that answer it */
export function requireChosen({ backup, refusal }: Pick<BackupChoice__Output, "backup" | "refusal">): Backup__Output {
  if (refusal === null) return backup!;
  const { code, message, hint } = refusal;
  const flags = ` with \`--backup\`${OTHER_ANSWERS[code] ?? ""}`;
  throw new RoostError({ kind: "precondition", code, reason: message }, hint.endsWith("by its ID") ? hint + flags : hint);
}
