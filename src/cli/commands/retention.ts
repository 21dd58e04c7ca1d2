/** roost retention: the hold on automatic deletion. */
import type { RoostCommand } from "../command.ts";
import type { Io } from "../io.ts";
import { formatTime } from "../output/time.ts";
import { finishOpenReview } from "./recovery.ts";

export function addRetentionCommands(program: RoostCommand, io: Io): void {
  const retention = program
    .command("retention")
    .description(
      "Show or end a hold on automatic deletion. roost stops deleting backups, snapshots and trash by itself after a state restore or recovery, after a clock jump, and when a schedule would delete far more than usual. See `roost docs automatic-deletion`.",
    );

  retention
    .command("show")
    .description("Show the hold, and what would expire without it")
    .sessionAction(async ({ call, consistency, printResult }) => {
      const response = await call("RetentionService", "GetRetention", { withPending: true, consistency });
      const { hold } = response;
      if (hold === null) return await printResult("GetRetentionResponse", response, "Automatic deletion is not on hold.\n");
      const lines = [
        `Automatic deletion has been on hold since ${formatTime(hold.sinceMs)}, because ${hold.reason}.`,
        "",
        hold.pending.length === 0 ? "Nothing would expire without the hold." : "Releasing the hold now would:",
        ...hold.pending.map((action) => `  ${action}`),
        "",
        "To release it, run `roost retention release`.",
      ];
      await printResult("GetRetentionResponse", response, `${lines.join("\n")}\n`);
    });

  retention
    .command("release")
    .summary("Release the hold, so that automatic deletion resumes")
    .description(
      "Release the hold, so that automatic deletion resumes. If anything would then expire, it names that, and asks for your consent first. After a recovery, it also does what `roost recovery finish` does.",
    )
    .sessionAction(async (session) => {
      await finishOpenReview(session);
      await session.call("RetentionService", "ReleaseDeletionHold", {});
      io.out("Automatic deletion has resumed.\n");
    });
}
