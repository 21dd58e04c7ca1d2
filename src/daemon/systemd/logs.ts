/** The agent and keeper logs: in the journal if they run as system services, otherwise in two files. */
import { dirname } from "node:path";
import { join } from "node:path";
import { keeperPaths } from "../../agent/keeper/process.ts";
import { rotateFile } from "../../base/files/truncate.ts";
import type { NodeConfig } from "../../model/node/config.ts";
import { type LogLine, parseLogLine } from "../../base/log-format.ts";
import { streamLines } from "../../base/process/output-lines.ts";
import { ignore } from "../../base/failures.ts";
import type { PartContext } from "../parts/context.ts";
import { isService } from "./systemd.ts";
import { AGENT_UNIT, KEEPER_UNITS } from "./units.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { isInRange, type TimeRange } from "../../base/time-range.ts";

/** Including its rotated predecessor, each log takes twice this much. */
const MAX_LOG_BYTES = 16 * 1024 * 1024;

export function agentLogPath({ data }: Pick<NodeConfig, "data">): string {
  return join(data, "log", "agent.log");
}

/** Rotates the two files while this agent runs. The journal has its own limits. */
export function startLogRotation({ config, controllers }: PartContext): void {
  controllers.start({
    name: "log-rotator",
    duringReview: "runs",
    resyncMs: 60_000,
    select: () => [agentLogPath(config), keeperPaths(config.data).log].map((path) => [path, path]),
    reconcile: (_run, path: string) => rotateFile(path, MAX_LOG_BYTES).catch(ignore("ENOENT")),
  });
}

/** Yields the last lines, oldest first, and with `follow` new ones as they are written. */
export async function* readLogs(
  config: Pick<NodeConfig, "data">,
  { lines, follow, sinceMs = 0, untilMs = 0 }: { lines: number; follow: boolean } & Partial<TimeRange>,
  signal: AbortSignal,
): AsyncGenerator<LogLine> {
  const parse = (text: string): LogLine[] => [parseLogLine(text)].filter(({ timeMs }) => isInRange(timeMs || 0, { sinceMs, untilMs }));
  if (isService(config)) {
    const units = [AGENT_UNIT, KEEPER_UNITS].map((unit) => `--unit=${unit}`);
    const words = [...units, `--lines=${lines}`, "--output=json", "--output-fields=MESSAGE,PRIORITY", "--no-pager", "--quiet"];
    // With --since, journalctl would return the first lines of the range instead of the last.
    if (untilMs !== 0) words.push(`--until=@${untilMs / 1_000}`);
    if (follow) words.push("--follow");
    for await (const text of streamLines("journalctl", words, { privileges: PRIVILEGES.systemd, signal })) yield* parse(text);
    return;
  }
  const paths = [agentLogPath(config), keeperPaths(config.data).log];
  // A log is replaced when it is rotated, so tail needs its directory.
  const options = { privileges: PRIVILEGES.fileTool, files: { trustedReadOnly: paths.map((path) => dirname(path)) }, signal };
  const last: LogLine[] = [];
  for await (const line of streamLines("tail", ["--quiet", `--lines=${untilMs === 0 ? lines : "+1"}`, ...paths], options))
    last.push(...parse(line));
  yield* last.toSorted((a, b) => a.timeMs - b.timeMs).slice(-lines);
  if (follow)
    for await (const line of streamLines("tail", ["--quiet", "--lines=0", "--follow=name", "--retry", ...paths], options))
      yield* parse(line);
}
