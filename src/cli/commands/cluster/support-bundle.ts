/**
 * roost support-bundle: one archive for a bug report. It matters most when the cluster is broken, so each part fails on its own.
 *
 * src/model/export declares what it may contain.
 */
import { gzipSync } from "node:zlib";
import { pack } from "tar-stream";
import { forEachConcurrently } from "../../../base/async/concurrency.ts";
import { asRoostError } from "../../../base/errors.ts";
import type { LogLine } from "../../../base/log-format.ts";
import { getMethodTypes, toJson } from "../../../base/rpc/json.ts";
import { formatCount } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import { versionLine } from "../../../base/version.ts";
import { type Exported, redact, redactLog, SENTENCE } from "../../../model/export/redact.ts";
import { EXPORTED_READS } from "../../../model/export/responses.ts";
import { keep, sentences } from "../../../model/export/rows.ts";
import { resolveTarget } from "../../client/context.ts";
import { getCallLimits, type GlobalOptions, type Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import type { Handlers, HostFindingResult } from "../../handlers.ts";
import { printNote } from "../../io.ts";

const LOG_LINES = 5_000;
const PART_TIMEOUT_MS = 30_000;
const CONCURRENCY = 8;

const HOST_FINDING: Exported<HostFindingResult> = { ...keep("code", "severity"), ...sentences("what", "do") };

export function addSupportBundleCommand(program: RoostCommand, handlers: Handlers): void {
  program
    .command("support-bundle")
    .description(
      "Write one archive for a bug report: versions, findings, logs, controller status and the last self-test, without secrets. If the agent is down, it has this host's checks and log.",
    )
    .option("--out <file>", "File to write (default: roost-support-DATE.tar.gz)")
    .sessionAction(async (session, { out }: { out?: string }, command: RoostCommand) => {
      const { io } = session;
      const name = `roost-support-${new Date(io.nowMs()).toISOString().slice(0, 19).replaceAll(":", "")}`;
      const path = out ?? `${name}.tar.gz`;
      const options = command.optsWithGlobals<GlobalOptions>();
      const isLocal = (await resolveTarget(io, options)).tls === undefined;
      await using file = await io.createFile(path);
      const { files, errors } = await collect(session, isLocal ? handlers : null, options.data === undefined ? {} : { data: options.data });
      const archive = pack();
      for (const [part, text] of [...files].toSorted(([a], [b]) => (a < b ? -1 : 1)))
        archive.entry({ name: `${name}/${part}`, mode: 0o600 }, text);
      archive.finalize();
      const bytes = gzipSync(Buffer.concat(await Array.fromAsync(archive as AsyncIterable<Uint8Array>)));
      await file.write(bytes);
      await file.commit();
      if (errors > 0) printNote(io, "warning", `${formatCount(errors, "part")} could not be collected; errors.txt in the archive says why`);
      io.out(`Wrote ${path} (${formatBytes(bytes.length)}). It has names and addresses, so look through it before you share it.\n`);
    });
}

/** @param host null if the command does not run on a node */
async function collect(session: Session, host: Handlers | null, flags: { data?: string }) {
  const files = new Map([["version.txt", `${versionLine()}\n`]]);
  const errors: string[] = [];
  const { client, io } = session;
  const limits = getCallLimits(session, PART_TIMEOUT_MS);
  const add = async (part: string, read: () => Promise<string>): Promise<void> => {
    try {
      files.set(part, await read());
    } catch (thrown) {
      io.signal.throwIfAborted();
      errors.push(`${part}: ${redact(asRoostError(thrown).message, SENTENCE)}\n`);
    }
  };
  let nodes: { name: string }[] = [];
  const reads = forEachConcurrently(Object.entries(EXPORTED_READS), CONCURRENCY, ([part, { service, method, rules }]) =>
    add(`${part}.json`, async () => {
      // A stale read also works without quorum.
      const response = (await client.call(service, method as never, { consistency: "CONSISTENCY_STALE" } as never, limits)) as object;
      if (part === "nodes") ({ nodes } = response as { nodes: typeof nodes });
      return formatJson(toJson(getMethodTypes(`/roost.v1.${service}/${method}`).response, response), rules);
    }),
  );
  const history = add("events.log", async () => {
    const stream = client.watch("ClusterService", "WatchEvents", { noFollow: true, consistency: "CONSISTENCY_STALE" }, limits);
    const events = (await Array.fromAsync(stream)).flatMap(({ event }) => event ?? []);
    return formatLog(
      events.map(({ atMs, kind, subjectName, message }) => ({
        timeMs: atMs,
        level: kind,
        text: redact(`${subjectName}: ${message}`, SENTENCE),
      })),
    );
  });
  await Promise.all([reads, history]);
  await forEachConcurrently(nodes, CONCURRENCY, ({ name: node }) =>
    add(`logs/${node}.log`, async () =>
      formatLog(await Array.fromAsync(client.watch("NodeService", "WatchLog", { node, lines: LOG_LINES }, limits))),
    ),
  );
  if (host !== null) await add("host.json", async () => formatJson(await host.checkHost(flags), HOST_FINDING));
  if (host !== null && nodes.length === 0) await add("host.log", async () => formatLog(await host.readLog(flags, LOG_LINES, io.signal)));
  if (errors.length > 0) files.set("errors.txt", errors.toSorted().join(""));
  return { files, errors: errors.length };
}

function formatJson(value: unknown, rules: object): string {
  return `${JSON.stringify(redact(value, rules), null, 2)}\n`;
}

function formatLog(lines: readonly (Pick<LogLine, "timeMs" | "text"> & { level: string })[]): string {
  return redactLog(lines.map(({ timeMs, level, text }) => `${new Date(timeMs).toISOString()} ${level} ${text}\n`).join(""));
}
