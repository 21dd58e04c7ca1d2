/** roost events: what has happened and what happens, each event once, even if the node that reports it goes away. */
import { asRoostError, invalid } from "../../../base/errors.ts";
import type { Event__Output } from "../../../gen/roost/v1/cluster.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import { sleep } from "../../../base/async/sleep.ts";
import type { RoostCommand } from "../../command.ts";
import { connectWithFailover } from "../../client/context.ts";
import { sanitizingClient } from "../../client/sanitizing-client.ts";
import { colorize, type Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { printLine, printValue } from "../../output/format.ts";
import type { GlobalOptions, Session } from "../../client/session.ts";

const RETRY_MS = 500;
/** If another node may have the answer, go on to that one. A node without a quorum may get it back. */
const GIVE_UP_MS = 60_000;

export function addEventCommands(program: RoostCommand, io: Io): void {
  program
    .command("events")
    .description("what happened, oldest first")
    .option(
      "-f, --follow",
      "print new events until you interrupt it; --timeout has no effect; after a lost connection it continues, with another node if necessary",
    )
    .option("--from <revision>", "begin with this revision; to continue, use the last revision that you got + 1")
    .option("--subscription <name>", "print what this subscription has not acknowledged, and acknowledge it (roost subscription)")
    .option("--no-ack", "with --subscription: leave that to `roost subscription ack`")
    .sessionAction(
      async (session, options: { follow?: boolean; from?: string; subscription?: string; ack: boolean }, command: RoostCommand) => {
        const { from = "0", subscription = "", ack } = options;
        if (subscription === "" && !ack) throw invalid("--no-ack", "expected --subscription with it");
        if (subscription !== "" && from !== "0")
          throw invalid("--from", "a subscription knows where it begins", "roost subscription ack skips events");
        if (options.follow === true && subscription !== "" && session.format === "yaml")
          throw invalid("--output", "yaml is printed only at the end", "follow a subscription with -o json");
        const structured = session.isStructured;
        // With --follow each line is one object. Otherwise everything is one array, like every list.
        const isLines = session.format === "json" && options.follow === true;
        const rows: object[] = [];
        const tell = (event: Event__Output): void => {
          if (isLines) printLine(io, session.json("Event")(event));
          else if (structured) rows.push(session.json("Event")(event));
          else io.out(formatEvent(io, event));
        };
        const printed = async (client: RpcClient, revision: number): Promise<void> => {
          if (subscription !== "" && ack)
            await client.call("SubscriptionService", "AcknowledgeEvents", { subscription, revision }, session.limits);
        };
        const reader = { fromRevision: parseRevision("--from", from), subscription, onEvent: tell, onPrinted: printed };
        let upTo = 0;
        if (options.follow === true) await followEvents(session, command.optsWithGlobals<GlobalOptions>(), reader);
        else upTo = await readEvents(session, reader);
        if (structured && !isLines) await printValue(io, session.format === "yaml" ? "yaml" : "json", rows);
        if (upTo > 0) await printed(session.client, upTo);
      },
    );
}

export function parseRevision(field: string, text: string): number {
  if (!/^\d{1,15}$/.test(text)) throw invalid(field, `expected a revision, not ${JSON.stringify(text)}`);
  return Number(text);
}

interface Reader {
  fromRevision: number;
  /** Empty: none. */
  subscription: string;
  onEvent: (event: Event__Output) => void;
  /** All events up to this revision are printed. */
  onPrinted: (client: RpcClient, revision: number) => Promise<void>;
}

/** Returns the revision up to which it has told all. */
async function readEvents(session: Session, { fromRevision, subscription, onEvent }: Reader): Promise<number> {
  const limits = { signal: session.io.signal, timeoutMs: session.limits.timeoutMs };
  const request = { fromRevision, subscription, noFollow: true, consistency: session.consistency };
  let upTo = 0;
  for await (const { event, bookmark } of session.client.watch("ClusterService", "WatchEvents", request, limits)) {
    if (event === null) upTo = bookmark;
    else onEvent(event);
  }
  return upTo;
}

/** Follows events until interrupted. After a disconnect it resumes from the last bookmark without printing duplicates. */
async function followEvents(
  session: Session,
  flags: GlobalOptions,
  { fromRevision, subscription, onEvent, onPrinted }: Reader,
): Promise<void> {
  const { io } = session;
  let next = fromRevision;
  let lastPrinted = { revision: -1, position: -1 };
  let cutMs: number | null = null;
  let lasting: RpcClient | null = null;
  while (!io.signal.aborted) {
    try {
      // Asks the node for the others while it still answers, to be able to continue without it.
      lasting ??= sanitizingClient(session.format, await connectWithFailover(io, flags, session));
      const request = { fromRevision: next, subscription, noFollow: false, consistency: session.consistency };
      const stream = lasting.watch("ClusterService", "WatchEvents", request, { signal: io.signal });
      for await (const { event, bookmark } of stream) {
        cutMs = null;
        if (event === null) {
          next = Math.max(next, bookmark + 1);
          await onPrinted(lasting, bookmark);
          continue;
        }
        if (event.revision < lastPrinted.revision || (event.revision === lastPrinted.revision && event.position <= lastPrinted.position))
          continue;
        lastPrinted = { revision: event.revision, position: event.position };
        onEvent(event);
      }
      // A node that stops ends its streams properly.
      cutMs ??= io.nowMs();
    } catch (thrown) {
      const error = asRoostError(thrown);
      if (io.signal.aborted) break;
      if (error.fault.kind !== "unavailable" && error.fault.kind !== "timeout") throw thrown;
      cutMs ??= io.nowMs();
      if (io.nowMs() - cutMs > GIVE_UP_MS) throw thrown;
    }
    if (io.nowMs() - cutMs > GIVE_UP_MS) break;
    await sleep(RETRY_MS, io.signal);
  }
  lasting?.close();
}

function formatEvent(io: Io, event: Event__Output): string {
  const name = event.subjectName === "" ? event.subjectId : event.subjectName;
  // The event of a task names the object of the task.
  const subject = /^(?:task|job)\./.test(event.kind) ? `${name} ${event.subjectId}` : name;
  // Raft's own entries have no time.
  const time = event.atMs === 0 ? "-".padEnd(formatTime(io.nowMs()).length) : formatTime(event.atMs);
  return `${time}  ${colorize(io, "cyan", event.kind)}  ${subject}  ${event.message}  ${colorize(io, "dim", `[${event.actor} @${event.revision}]`)}\n`;
}
