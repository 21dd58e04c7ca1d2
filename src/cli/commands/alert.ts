/** roost alert …: problems that last, and who is told of them by webhook or mail. */
import type { Command } from "commander";
import { invalid } from "../../base/errors.ts";
import { formatDurationExact, parseDuration } from "../../base/units.ts";
import type { Alert__Output, Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { confirm, YES } from "../confirm.ts";
import { type Io, paint } from "../io.ts";
import { timeText } from "../moment.ts";
import { type Column, isForPeople, printList, printValue } from "../output.ts";
import { receiverRow } from "../rows.ts";
import { eachItem, type Session, withSession } from "../session.ts";

interface ReceiverFlags {
  errorsOnly?: boolean;
  repeat: string;
}

const ERRORS_ONLY = ["--errors-only", "do not send warnings"] as const;
const REPEAT = ["--repeat <duration>", "send an alert that lasts again after this time; 0s: never", "1d"] as const;

function alertColumns(io: Io): Column<Alert__Output>[] {
  return [
    { header: "SINCE", cell: ({ startedAtMs: beganAtMs }) => timeText(beganAtMs) },
    { header: "UNTIL", cell: ({ endedAtMs }) => (endedAtMs === 0 ? "-" : timeText(endedAtMs)) },
    { header: "SEVERITY", cell: ({ severity }) => paint(io, severity === "error" ? "red" : "yellow", severity) },
    { header: "WHERE", cell: ({ location: where }) => where },
    { header: "SUBJECT", cell: ({ subject }) => subject },
    { header: "WHAT", cell: ({ message: what }) => what },
    { header: "TO DO", cell: (alert) => alert.hint, wide: true },
    { header: "TOLD", cell: ({ notified: told }) => told.join(",") },
  ];
}

function receiverColumns(io: Io): Column<Receiver__Output>[] {
  const stateOf = ({ problem, pausedUntilMs }: Receiver__Output): string => {
    if (pausedUntilMs > io.nowMs()) return paint(io, "yellow", `paused until ${timeText(pausedUntilMs)}`);
    return problem === "" ? "ok" : paint(io, "red", problem);
  };
  return [
    { header: "NAME", cell: ({ name }) => name },
    { header: "KIND", cell: ({ kind }) => kind },
    { header: "TO", cell: ({ host, to }) => (host === "" ? to.join(",") : host) },
    { header: "GETS", cell: ({ least }) => (least === "error" ? "errors" : "errors and warnings") },
    { header: "REPEAT", cell: ({ repeatMs }) => (repeatMs === 0 ? "never" : formatDurationExact(repeatMs)) },
    { header: "STATE", cell: stateOf },
  ];
}

function durationOf(flag: string, text: string): number {
  const parsed = parseDuration(text);
  if (!parsed.ok) throw invalid(flag, `expected ${parsed.expected}, not ${JSON.stringify(text)}`);
  return parsed.value;
}

async function secretIn(io: Io, file: string | undefined): Promise<string> {
  return file === undefined ? "" : (file === "-" ? await io.readStdin() : await io.readFile(file)).trim();
}

async function set(session: Session, receiver: Partial<Receiver__Output>, flags: ReceiverFlags, secret: string): Promise<void> {
  const { io, client, limits, format } = session;
  const all = { ...receiver, least: flags.errorsOnly === true ? "error" : "warning", repeatMs: durationOf("--repeat", flags.repeat) };
  const answer = await client.call("AlertService", "SetReceiver", { receiver: all, secret, requestId: io.newId() }, limits);
  if (!isForPeople(format)) return await printValue(io, format, answer.receiver && receiverRow(answer.receiver));
  io.out(`${receiver.name ?? ""} gets alerts; try it: roost alert test ${receiver.name ?? ""}\n`);
}

export function addAlertCommands(program: Command, io: Io): void {
  const alert = program.command("alert").description("problems that last, and who is told of them by webhook or mail");

  alert
    .command("list", { isDefault: true })
    .description("problems that last, the newest first")
    .option("--all", "also those that are over")
    .action((options: { all?: boolean }, command: Command) =>
      withSession(io, command, async ({ client, consistency, limits, format, json }) => {
        const { alerts } = await client.call("AlertService", "ListAlerts", { all: options.all === true, consistency }, limits);
        const columns = alertColumns(io).filter(({ header }) => header !== "UNTIL" || options.all === true);
        await printList(io, format, alerts, columns, json("Alert"));
      }),
    );

  alert
    .command("receivers")
    .description("who is told of alerts, and whether that works")
    .action((_options: object, command: Command) =>
      withSession(io, command, async ({ client, consistency, limits, format }) => {
        const { receivers } = await client.call("AlertService", "ListReceivers", { consistency }, limits);
        await printList(io, format, receivers, receiverColumns(io), receiverRow);
      }),
    );

  alert
    .command("webhook <name>")
    .description("send alerts as JSON to an address")
    .option("--url-file <file>", "a file with the address, which is kept as a secret; - is standard input (default: as before)")
    .option(...ERRORS_ONLY)
    .option(...REPEAT)
    .addHelpText("after", "\nExample:\n  echo https://chat.example.org/hooks/x7k2 | roost alert webhook chat --url-file -\n")
    .action((name: string, flags: ReceiverFlags & { urlFile?: string }, command: Command) =>
      withSession(io, command, async (session) => set(session, { name, kind: "webhook" }, flags, await secretIn(io, flags.urlFile))),
    );

  alert
    .command("mail <name>")
    .description("send alerts by mail")
    .requiredOption("--to <address...>", "who gets them")
    .requiredOption("--from <address>", "the sender")
    .requiredOption("--server <url>", "the mail server: smtp://USER@HOST:PORT, or smtps:// for TLS from the beginning")
    .option("--password-file <file>", "the user's password; - is standard input (default: as before, or none)")
    .option(...ERRORS_ONLY)
    .option(...REPEAT)
    .addHelpText(
      "after",
      "\nExample:\n  roost alert mail admins --to ann@example.org --from roost@example.org --server smtp://roost@mail.example.org:587 --password-file pw\n",
    )
    .action(
      (name: string, flags: ReceiverFlags & { to: string[]; from: string; server: string; passwordFile?: string }, command: Command) =>
        withSession(io, command, async (session) => {
          const { to, from, server, passwordFile } = flags;
          await set(session, { name, kind: "mail", to, from, server }, flags, await secretIn(io, passwordFile));
        }),
    );

  alert
    .command("test <name...>")
    .description("send a test message now, and say whether it was accepted")
    .action((names: string[], _options: object, command: Command) =>
      withSession(io, command, ({ client, limits }) =>
        eachItem(io, names, async (name) => {
          await client.call("AlertService", "TestReceiver", { name }, limits);
          io.out(`${name}: the test message was accepted\n`);
        }),
      ),
    );

  const pause = async ({ client, limits }: Session, names: string[], pauseMs: number): Promise<void> =>
    await eachItem(io, names, async (name) => {
      const { receiver } = await client.call("AlertService", "PauseReceiver", { name, pauseMs, requestId: io.newId() }, limits);
      io.out(pauseMs === 0 ? `${name} gets alerts again\n` : `${name} gets no alerts until ${timeText(receiver?.pausedUntilMs ?? 0)}\n`);
    });
  alert
    .command("pause <name...>")
    .description("send nothing for a while; alerts that still last then are sent afterwards")
    .requiredOption("--for <duration>", "how long, such as 2h")
    .action((names: string[], options: { for: string }, command: Command) =>
      withSession(io, command, (session) => {
        const pauseMs = durationOf("--for", options.for);
        if (pauseMs === 0) throw invalid("--for", "expected more than 0", "roost alert resume ends a pause");
        return pause(session, names, pauseMs);
      }),
    );
  alert
    .command("resume <name...>")
    .description("end a pause")
    .action((names: string[], _options: object, command: Command) => withSession(io, command, (session) => pause(session, names, 0)));

  alert
    .command("delete <name...>")
    .description("send no more alerts to receivers, and forget their addresses and passwords")
    .option(...YES)
    .action((names: string[], options: { yes?: boolean }, command: Command) =>
      withSession(io, command, async ({ client, limits }) => {
        const losses = names.map((name) => `${name} gets no alerts any more, and its address or password is forgotten`);
        await confirm(io, losses, "Delete?", options.yes === true);
        await eachItem(io, names, async (name) => {
          await client.call("AlertService", "DeleteReceiver", { name, requestId: io.newId() }, limits);
          io.out(`${name}: deleted\n`);
        });
      }),
    );
}
