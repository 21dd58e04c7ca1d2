/** roost retention: the hold on automatic deletion. */
import type { RoostCommand } from "../command.ts";
import type { Io } from "../io.ts";
import { formatTime } from "../output/time.ts";

export function addRetentionCommands(program: RoostCommand, io: Io): void {
  const retention = program
    .command("retention")
    .description(
      "Show or end a hold on automatic deletion. roost stops deleting backups, snapshots and trash by itself after a state restore or recovery, after a clock jump, and when a schedule would delete far more than usual. See `roost docs automatic-deletion`.",
    );

  retention
    .command("show")
    .description("Show whether automatic deletion is on hold, and what would expire if it resumed")
    .sessionAction(async ({ call, consistency, printResult }) => {
      const response = await call("RetentionService", "GetRetention", { consistency });
      const { hold } = response;
      if (hold === null) return await printResult("GetRetentionResponse", response, "Automatic deletion is not on hold.\n");
      const lines = [
        `Automatic deletion has been on hold since ${formatTime(hold.sinceMs)}, because ${hold.reason}.`,
        "",
        hold.pending.length === 0 ? "Nothing would expire if it resumed now." : "Resuming it now would:",
        ...hold.pending.map((action) => `  ${action}`),
        "",
        "To resume it, run `roost retention resume`.",
      ];
      await printResult("GetRetentionResponse", response, `${lines.join("\n")}\n`);
    });

  retention
    .command("resume")
    .summary("Resume automatic deletion")
    .description("Resume automatic deletion. If anything would then expire, it names that, and asks for your consent first.")
    .sessionAction(async ({ call }) => {
      await call("RetentionService", "ResumeRetention", {});
      io.out("Automatic deletion has resumed.\n");
    });
}
