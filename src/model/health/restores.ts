/** Findings about live restores that cannot finish, and backups that did not boot. */
import { formatList } from "../../base/text/words.ts";
import { type Finding, findingSubject, toScope } from "./finding.ts";
import { formatBackupCommand, getBackupEvidence } from "../backup/evidence.ts";
import { findFailedPull, listRestoringDisks } from "../backup/dependencies.ts";
import { cachePerView } from "../frozen-view.ts";
import type { View } from "../view.ts";
import { formatText } from "../messages/format.ts";

export const restoreFindings = cachePerView((view): Finding[] => [...liveRestoreFindings(view), ...testFindings(view)]);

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

function testFindings(view: View): Finding[] {
  const failures = [...view.vms.values()].flatMap(({ id, definition: { name } }) => {
    const { test } = getBackupEvidence(view, id);
    return test?.passed === false ? [{ id, name, message: test.message }] : [];
  });
  const [first] = failures.sort((a, b) => (a.name < b.name ? -1 : 1));
  if (first === undefined) return [];
  const what = `a restore test of ${formatList(failures.map(({ name }) => name))} failed${failures.length > 1 ? `; for ${first.name}` : ""}: ${formatText(first.message)}`;
  const todo = `fix the cause, then run \`${formatBackupCommand(view, first)} --wait\` and \`roost backup test ${first.name} --wait\`; see \`roost docs restore\``;
  return [{ code: "backup-test", severity: "warning", where: "cluster", subject: "backups", what, do: todo, scope: toScope(failures) }];
}
