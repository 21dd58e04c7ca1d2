/** Finds the backups that a command names. */
import { invalid } from "../../../base/errors.ts";
import type { Backup__Output } from "../../../gen/roost/v1/backup.ts";
import { MAX_BATCH } from "../../../model/backup/backup.ts";
import { getObject } from "../../client/objects.ts";
import { findAll, type Session } from "../../client/session.ts";
import { printWarnings } from "../../io.ts";

/** Warns of the newer backups that the name of a VM does not stand for. */
export async function getBackup({ call, consistency, io }: Session, text: string): Promise<Backup__Output> {
  const { backup, warnings } = await call("BackupService", "GetBackup", { backup: text, consistency });
  printWarnings(io, warnings);
  return backup!;
}

export function findBackups(session: Session, texts: string[], destroys: boolean): Promise<(Backup__Output & { name: string })[]> {
  const find = async (text: string) => {
    const backup = destroys ? await getObject(session, "backup", text) : await getBackup(session, text);
    if (destroys && !backup.id.startsWith(text))
      throw invalid("", `${text} is a VM, not the ID of a backup`, `list its backups with \`roost backup list ${text}\``);
    return { ...backup, name: backup.id };
  };
  return findAll(session.io, texts, { what: "backup", find, destroys });
}

/** Splits the ids into what one request can take. */
export function toBatches(backups: readonly Backup__Output[]): { store: string; backups: string[] }[] {
  return [...Map.groupBy(backups, ({ store }) => store)].flatMap(([store, inStore]) =>
    Array.from({ length: Math.ceil(inStore.length / MAX_BATCH) }, (_, n) => ({
      store,
      backups: inStore.slice(n * MAX_BATCH, (n + 1) * MAX_BATCH).map(({ id }) => id),
    })),
  );
}
