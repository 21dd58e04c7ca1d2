/** roost activity. */
import { Option } from "commander";
import { type OptionValues, parseIntOption } from "../../../base/text/option-values.ts";
import { DAY_MS } from "../../../base/units.ts";
import type { ActivityEntry__Output } from "../../../gen/roost/v1/activity.ts";
import { formatCounts } from "../../../model/health/activity.ts";
import type { RoostCommand } from "../../command.ts";
import { colorize, printWarnings } from "../../io.ts";
import { formatTime, parseTimeRange, TIME_RANGE } from "../../output/time.ts";
import { invalid } from "../../../base/errors.ts";

const OPTIONS = [
  ...TIME_RANGE,
  ["--type <type>", "Show only one type: change, event, task, alert or audit"],
  ["--object <kind/name>", "Show the whole history of one object, under all its names; also takes an ID"],
  ["--problems", "Show only warnings and errors"],
  ["--limit <n>", "Maximum number of entries (default: 100)"],
] as const;

export function addActivityCommand(program: RoostCommand): void {
  program
    .command("activity [word...]")
    .description(
      "Show changes, events, finished tasks and alerts that contain all the words, newest first. By default, it covers 24 hours.",
    )
    .addOptions(OPTIONS)
    .addOption(
      new Option("--summary", "Count all backups, failovers, failed tasks, alerts and changes").conflicts(["type", "problems", "object"]),
    )
    .addHelpText(
      "after",
      "\nExamples:\n  roost activity --summary\n  roost activity web1 --since 7d --problems\n  roost activity --object vm/web1",
    )
    .sessionAction(
      async (
        { io, call, consistency, printList, printResult },
        words: string[],
        options: OptionValues<typeof OPTIONS> & { summary?: true },
      ) => {
        const range = parseTimeRange(options, io.nowMs());
        if (options.object === undefined) range.sinceMs ||= Math.max(0, (range.untilMs || io.nowMs()) - DAY_MS);
        if (options.summary === true) {
          if (words.length > 0) throw invalid("--summary", "cannot be combined with words to search for");
          const summary = await call("ActivityService", "GetActivitySummary", { ...range, consistency });
          printWarnings(io, summary.gaps);
          return await printResult("GetActivitySummaryResponse", summary, formatCounts(summary.counts));
        }
        const limit = parseIntOption("--limit", options.limit ?? "100", 1);
        const filter = {
          ...range,
          consistency,
          type: options.type as ActivityEntry__Output["type"],
          problems: options.problems,
          object: options.object,
          search: words.join(" "),
        };
        const entries: ActivityEntry__Output[] = [];
        let pageToken = "";
        do {
          const page = await call("ActivityService", "ListActivity", {
            ...filter,
            pageToken,
            pageSize: Math.min(500, limit - entries.length),
          });
          if (pageToken === "") printWarnings(io, page.gaps);
          entries.push(...page.entries);
          pageToken = page.nextPageToken;
        } while (pageToken !== "" && entries.length < limit);
        await printList("ActivityEntry", entries, [
          { header: "TIME", cell: ({ atMs }) => formatTime(atMs) },
          { header: "TYPE", cell: ({ type }) => type },
          { header: "BY", cell: ({ actor }) => actor.replace(/^user:/, "") },
          {
            header: "ACTIVITY",
            cell: ({ title, severity }) => (severity === "info" ? title : colorize(io, severity === "error" ? "red" : "yellow", title)),
          },
          { header: "DETAIL", cell: ({ detail }) => detail },
        ]);
        if (pageToken !== "") io.err("There are older entries. Raise `--limit` to see them.\n");
      },
    );
}
