/** roost recovery: the review after a state restore or recovery. */
import { formatCount, formatList } from "../../base/text/words.ts";
import type { GetRecoveryResponse__Output, HeldVm__Output, RecoveryDifference__Output } from "../../gen/roost/v1/recovery.ts";
import { describeOutcome } from "../../model/recovery/wording.ts";
import type { Session } from "../client/session.ts";
import type { RoostCommand } from "../command.ts";
import { EXIT, Exit } from "../exit.ts";
import { confirm, YES } from "../input/confirm.ts";
import { formatTable } from "../output/format.ts";
import { formatTime } from "../output/time.ts";

interface FinishOptions {
  discard?: boolean;
  withoutFirewalls?: boolean;
  skip?: string[];
  yes?: boolean;
}

export function addRecoveryCommands(program: RoostCommand): void {
  const recovery = program
    .command("recovery")
    .description(
      "Review what the pools know better than the cluster's state, after a state restore, a recovery, or the take-over of another cluster's pools. See `roost docs state-backups`.",
    );

  recovery
    .command("show")
    .description("List what differs between the pools and the state")
    .sessionAction(async ({ call, consistency, printResult }) => {
      const response = await call("RecoveryService", "GetRecovery", { consistency });
      const next = isOver(response) ? [] : ["To accept this, run `roost recovery finish`."];
      await printResult("GetRecoveryResponse", response, `${[...formatRecovery(response), ...next].join("\n\n")}\n`);
    });

  recovery
    .command("finish")
    .summary("Take the newer records over, and end the review")
    .description(
      "Take the newer records over, and end the review. Users' credentials then work again, and schedules, services and replicas resume. No file is deleted.",
    )
    .option("--without-firewalls", "Let VMs start without the firewalls that they had")
    .option("--skip <names...>", "Decline the records of these VMs, volumes or snapshots")
    .option("--discard", "Give up the records that are blocked, so that the state's older version counts")
    .option(...YES)
    .sessionAction(finish);
}

function isOver({ review, differences, heldVms }: GetRecoveryResponse__Output): boolean {
  return review === null && differences.length + heldVms.length === 0;
}

/** For `roost retention release`, which scripts run without `--yes`. */
export async function finishOpenReview(session: Session): Promise<void> {
  const { io, call } = session;
  const seen = await call("RecoveryService", "GetRecovery", {});
  if (seen.review === null) return;
  if (io.ask === null) io.err(`${formatRecovery(seen).join("\n\n")}\n`);
  await finish(session, { yes: io.ask === null });
}

async function finish(
  { io, call, printResult }: Session,
  { discard = false, withoutFirewalls = false, skip = [], yes = false }: FinishOptions,
): Promise<void> {
  const seen = yes ? undefined : await call("RecoveryService", "GetRecovery", {});
  if (seen !== undefined && !isOver(seen)) await confirm(io, [`${formatRecovery(seen).join("\n\n")}\n`], "Finish the review?", yes);
  const response = await call("RecoveryService", "FinishRecovery", {
    revision: seen?.read?.revision ?? 0,
    discard,
    withoutFirewalls,
    skip,
  });
  const { differences, heldVms } = response;
  const blocked = discard ? [] : differences.filter(({ outcome }) => outcome === "blocked");
  const taken = differences.filter(({ outcome }) => outcome === "take-over");
  const parts = [
    `The review has ended. Took over ${formatCount(taken.length, "record")}.`,
    ...formatDifferences(
      differences.filter((one) => one.lacks.length > 0 || one.outcome !== "take-over"),
      "RESULT",
    ),
    ...formatHeldVms(heldVms),
    ...(blocked.length === 0
      ? []
      : ["Once you have dealt with what is blocked, run `roost recovery finish` again. To give it up, add `--discard`."]),
  ];
  await printResult("FinishRecoveryResponse", response, `${parts.join("\n\n")}\n`);
  if (blocked.length > 0) throw new Exit(EXIT.failed);
}

function formatDifferences(differences: readonly RecoveryDifference__Output[], outcomeHeader: string): string[] {
  const rows = differences.map((one) => [one.kind, one.name, one.vdc, one.changes.join(", "), describeOutcome(one)]);
  return rows.length === 0 ? [] : [formatTable(["KIND", "NAME", "VDC", "SINCE THE STATE", outcomeHeader], rows).trimEnd()];
}

function formatHeldVms(vms: readonly HeldVm__Output[]): string[] {
  const lines = [...Map.groupBy(vms, ({ reason }) => reason)].map(
    ([reason, some]) =>
      `${formatList(
        some.map(({ name }) => name),
        10,
      )} ${some.length === 1 ? "is" : "are"} waiting for ${reason}.`,
  );
  if (vms.some(({ missingFirewalls }) => missingFirewalls.length > 0))
    lines.push("Create those firewalls again, or run `roost recovery finish --without-firewalls`.");
  return lines.length === 0 ? [] : [lines.join("\n")];
}

/** As paragraphs. */
function formatRecovery(response: GetRecoveryResponse__Output): string[] {
  const { review, differences, unsearched, heldVms, credentials } = response;
  if (isOver(response)) return ["No review is open, and the pools agree with the state."];
  const opening = review === null ? "No review is open." : `The ${review.cause} of ${formatTime(review.sinceMs)} is being reviewed.`;
  const enabled = formatTable(
    ["KIND", "NAME", "ALLOWS"],
    credentials.map(({ kind, name, details }) => [kind, name, details]),
  );
  return [
    `${opening} ${differences.length === 0 ? "Nothing differs so far." : "The pools know better than the state:"}`,
    ...formatDifferences(differences, "FINISHING WILL"),
    ...(unsearched.length === 0
      ? []
      : [`Not compared yet: ${formatList(unsearched, 10)}. Each is compared once it is available, also after the review.`]),
    ...formatHeldVms(heldVms),
    ...(credentials.length === 0
      ? []
      : ["Finishing enables these credentials. Revoke first what you had revoked since the backup.", enabled.trimEnd()]),
  ];
}
