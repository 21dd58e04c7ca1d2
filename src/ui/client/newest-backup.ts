/** Asks the cluster which backup a VM's name stands for. */
import { capitalize } from "../../base/text/words.ts";
import type { Backup__Output, GetBackupChoicesResponse__Output } from "../../gen/roost/v1/backup.ts";
import { describeSkipped } from "../../model/backup/skipped.ts";
import { ApiError, read } from "./api.ts";

/** Returns the form for that backup, and says in it what was skipped. */
export async function withNewestBackup<Form extends { about: string }>(
  vm: string,
  toForm: (backup: Backup__Output) => Form,
): Promise<Form> {
  const { choices, warnings } = await read<GetBackupChoicesResponse__Output>(`/backup-choices?vm=${encodeURIComponent(vm)}`);
  const { backup, skipped, refusal } = choices[0]!;
  if (refusal !== null) throw new ApiError(0, `${capitalize(refusal.message)}.`, { hint: refusal.hint });
  const form = toForm(backup!);
  const notes = [...describeSkipped(skipped), ...warnings].map((line) => `${capitalize(line)}.`);
  return { ...form, about: [form.about, ...notes].join(" ") };
}
