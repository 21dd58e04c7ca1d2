/** Findings about live restores that cannot finish, and backups that did not boot. */
import { formatList } from "../../base/text/words.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { listVmBackups } from "../backup/backup.ts";
import { findFailedPull, listRestoringDisks } from "../backup/dependencies.ts";
import type { View } from "../view.ts";
import { formatText } from "../messages/format.ts";

export function restoreFindings(view: View): Finding[] {
  return [...liveRestoreFindings(view), ...testFindings(view)];
}

function liveRestoreFindings(view: View): Finding[] {
  return [...view.vms.values()].flatMap((vm): Finding | [] => {
    const error = listRestoringDisks(view, vm).length === 0 ? null : findFailedPull(view, vm.id)?.error;
    if (error === null || error === undefined) return [];
    const subject = findingSubject("vm", vm.definition.name);
    return {
      code: "restore-failed",
      severity: "error",
      where: "cluster",
      ...subject,
      what: formatText(error.message),
      do: formatText(error.hint),
    };
  });
}

/** Only each VM's latest test counts. */
function testFindings(view: View): Finding[] {
  const failures = [...view.vms.values()].flatMap(({ id, definition: { name } }) => {
    const tests = listVmBackups(view, id).flatMap(({ test }) => test ?? []);
    const [latest] = tests.toSorted((a, b) => b.atMs - a.atMs);
    return latest?.passed === false ? [{ name, message: latest.message }] : [];
  });
  const [first] = failures.sort((a, b) => (a.name < b.name ? -1 : 1));
  if (first === undefined) return [];
  const what = `the last restore test of ${formatList(failures.map(({ name }) => name))} failed${failures.length > 1 ? `; for ${first.name}` : ""}: ${formatText(first.message)}`;
  const todo = `fix the cause, then run \`roost backup test ${first.name} --wait\`; see \`roost docs restore\``;
  return [{ code: "backup-test", severity: "warning", where: "cluster", subject: "backups", what, do: todo }];
}
