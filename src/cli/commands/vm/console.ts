/** roost vm console: the serial console of a VM, as if this terminal were plugged into it. */
import { setTimeout } from "node:timers/promises";
import { SharedIterator } from "../../../base/async/handover.ts";
import { asRoostError, invalid } from "../../../base/errors.ts";
import { openLocalPort } from "../../client/local-port.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { printError } from "../../exit.ts";
import type { Io } from "../../io.ts";
import { getVm } from "./lifecycle.ts";

/** Ctrl-], as in telnet and virsh. */
const ESCAPE_KEY = 0x1d;
const RETRY_MS = 1_000;
/** By so many of the last bytes the place is found again after a lost connection. */
const RESUME_MARKER_BYTES = 256;
/** What programs of the guest may have left: another screen, colours, a hidden cursor, marks around what is pasted. */
const TERMINAL_RESET = "\u001b[?1049l\u001b[0m\u001b[?25h\u001b[?2004l";

export function addConsoleCommands(vm: RoostCommand): void {
  vm.command("console <vm>")
    .description("the serial console of a VM, wherever it runs; begins with its last output; Ctrl-] leaves")
    .option("--last", "print its last output, and end")
    .sessionAction((session, name: string, { last = false }: { last?: boolean }) =>
      last ? printBacklog(session, name) : attach(session, name),
    );
}

async function printBacklog({ io, client }: Session, vm: string): Promise<void> {
  const requests = { first: { target: { vm, kind: "serial", noFollow: true } }, more: emptyInput() };
  const decoder = new TextDecoder();
  for await (const { status, data } of client.connect("ConsoleService", "ConnectVm", requests, { signal: io.signal })) {
    if (status !== "") io.err(`${status}\n`);
    // A terminal shows control characters as text, so that old output changes nothing on it. Files get all of them.
    if (io.isTerminal) io.out(decoder.decode(data, { stream: true }).replaceAll("\r", ""));
    else await io.raw.write(data);
  }
  // Colours pass, and the guest may have left one on, or have hidden what follows.
  if (io.isTerminal) io.out("\u001b[0m");
}

async function* emptyInput(): AsyncGenerator<never> {}

async function attach({ io, client }: Session, vm: string): Promise<void> {
  const left = new AbortController();
  const signal = AbortSignal.any([io.signal, left.signal]);
  const typed = new SharedIterator(readKeystrokes(io, () => left.abort()));
  const giveBack = io.raw.enterRawMode();
  let after: Buffer = Buffer.alloc(0);
  let isReached = false;
  if (giveBack !== null) io.err("Ctrl-] leaves\n");
  try {
    while (!signal.aborted) {
      try {
        const requests = { first: { target: { vm, kind: "serial", resumeAfter: after } }, more: typed.readUntil(signal) };
        for await (const { status, data } of client.connect("ConsoleService", "ConnectVm", requests, { signal })) {
          isReached = true;
          if (status !== "") io.err(`[${status}]\n`);
          if (data.length === 0) continue;
          after = Buffer.concat([after, data.subarray(-RESUME_MARKER_BYTES)]).subarray(-RESUME_MARKER_BYTES);
          await io.raw.write(data);
        }
        return;
      } catch (thrown) {
        const error = asRoostError(thrown);
        if (!isReached || error.fault.kind !== "unavailable") throw error;
        io.err(`[${error.message}: trying again]\n`);
        await setTimeout(RETRY_MS, undefined, { signal }).catch(() => {});
      }
    }
  } finally {
    if (giveBack !== null) {
      await io.raw.write(Buffer.from(TERMINAL_RESET));
      io.err("\n");
      giveBack();
    }
  }
}

async function* readKeystrokes(io: Io, leave: () => void): AsyncGenerator<{ data: Uint8Array }> {
  for await (const bytes of io.raw.input()) {
    const end = bytes.indexOf(ESCAPE_KEY);
    if (end !== 0) yield { data: end < 0 ? bytes : bytes.subarray(0, end) };
    if (end >= 0) return leave();
  }
}

/** The first one that is installed is opened. */
const VIEWERS: ((port: number) => [string, ...string[]])[] = [
  (port) => ["remote-viewer", `vnc://127.0.0.1:${port}`],
  (port) => ["vncviewer", `127.0.0.1::${port}`],
  (port) => ["vinagre", `vnc://127.0.0.1:${port}`],
];

export function addVncCommand(vm: RoostCommand): void {
  vm.command("vnc <vm>")
    .description("open the screen of a VM in a VNC viewer, or say at which local address it is")
    .option("--port <port>", "local port (default: a free one); then no viewer is opened")
    .sessionAction((session, name: string, { port }: { port?: string }) => showScreen(session, name, port));
}

async function showScreen(session: Session, name: string, wanted: string | undefined): Promise<void> {
  const { io, client } = session;
  if (wanted !== undefined && !/^[1-9]\d{0,4}$/.test(wanted))
    throw invalid("--port", `expected a number such as 5901, not ${JSON.stringify(wanted)}`);
  const { id } = await getVm(session, name);
  const target = { vm: id, kind: "vnc" };
  await probeScreen(session, target);
  const options = { port: Number(wanted ?? 0), signal: io.signal, failed: (error: Error) => void printError(io, error, name) };
  const local = await openLocalPort(client, target, options);
  try {
    const hasDesktop = (io.env["DISPLAY"] ?? io.env["WAYLAND_DISPLAY"] ?? "") !== "";
    if (wanted === undefined && hasDesktop && (await launchViewer(io, local.port))) return;
    io.out(`the screen of ${name} is at 127.0.0.1:${local.port}, for every VNC viewer on this machine, until you interrupt this command\n`);
    if (!io.signal.aborted) await new Promise((resolve) => io.signal.addEventListener("abort", resolve, { once: true }));
  } finally {
    local.close();
  }
}

/** Throws what is wrong before a viewer is opened, because that could not say it. */
async function probeScreen({ io, client }: Session, target: { vm: string; kind: string }): Promise<void> {
  const nothing = async function* (): AsyncGenerator<never> {};
  for await (const _ of client.connect("ConsoleService", "ConnectVm", { first: { target }, more: nothing() }, { signal: io.signal }))
    return;
}

/** Resolves when the viewer was closed. False if there is none. */
async function launchViewer(io: Io, port: number): Promise<boolean> {
  for (const viewer of VIEWERS) {
    try {
      await io.run(viewer(port));
      return true;
    } catch (thrown) {
      if ((thrown as NodeJS.ErrnoException).code !== "ENOENT") throw thrown;
    }
  }
  return false;
}
