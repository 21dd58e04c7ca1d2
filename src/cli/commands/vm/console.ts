/** `roost vm console`, `logs` and `vnc`: a VM's serial console and screen. */
import { writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createTempDir } from "../../../base/files/runtime-dirs.ts";
import { SharedIterator } from "../../../base/async/handover.ts";
import { sleep } from "../../../base/async/timeout.ts";
import { asRoostError } from "../../../base/errors.ts";
import { encodePasswordFile } from "../../client/vnc-password.ts";
import { openVncPort, type VncPort } from "../../client/vnc-port.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { printError } from "../../exit.ts";
import type { Io } from "../../io.ts";
import { getVm } from "./select.ts";
import { parseIntOption } from "../../../base/text/option-values.ts";

/** Ctrl-], as in telnet and virsh. */
const ESCAPE_KEY = 0x1d;
const RETRY_MS = 1_000;
/** How much recent output is sent to find the position again after a reconnect. */
const RESUME_MARKER_BYTES = 256;
/** Undoes what the guest may have left on: the alternate screen, colors, a hidden cursor and bracketed paste. */
const TERMINAL_RESET = "\u001b[?1049l\u001b[0m\u001b[?25h\u001b[?2004l";

export function addConsoleCommands(vm: RoostCommand): void {
  vm.command("console <vm>")
    .description("Attach to the serial console of a VM, starting with its recent output. Press Ctrl-] to detach.")
    .sessionAction((session, name: string) => attach(session, name));

  vm.command("logs <vm>")
    .description("Print the recent serial console output of a VM. This also works for a stopped VM, for example after a failed boot.")
    .option("-f, --follow", "Keep printing new output until the VM stops")
    .sessionAction((session, name: string, { follow = false }: { follow?: boolean }) => printLog(session, name, follow));
}

async function printLog({ io, client }: Session, vm: string, follow: boolean): Promise<void> {
  const requests = { first: { target: { vm, kind: "serial", noFollow: !follow } }, more: emptyInput() };
  const decoder = new TextDecoder();
  let isEmpty = true;
  try {
    for await (const { status, data } of client.connect("ConsoleService", "ConnectVm", requests, { signal: io.signal })) {
      if (status !== "") io.err(`[${status}]\n`);
      isEmpty &&= data.length === 0;
      // On a terminal, control characters are escaped so that old output cannot drive it. Files and pipes get the raw bytes.
      if (io.isTerminal) io.out(decoder.decode(data, { stream: true }).replaceAll("\r", ""));
      else await io.raw.write(data);
    }
  } finally {
    // Color codes are let through, and the guest may have left one active.
    if (io.isTerminal) io.out("\u001b[0m");
  }
  if (isEmpty && !io.signal.aborted)
    io.err(`VM ${vm} has not written to its serial console. If it did not start, see \`roost vm show ${vm}\`.\n`);
}

export async function* emptyInput(): AsyncGenerator<never> {}

async function attach({ io, client }: Session, vm: string): Promise<void> {
  const left = new AbortController();
  const signal = AbortSignal.any([io.signal, left.signal]);
  const typed = new SharedIterator(readKeystrokes(io, () => left.abort()));
  const giveBack = io.raw.enterRawMode();
  let after: Buffer = Buffer.alloc(0);
  let isReached = false;
  if (giveBack !== null) io.err("Press Ctrl-] to detach.\n");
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
        io.err(`[${error.message}; reconnecting]\n`);
        await sleep(RETRY_MS, signal);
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

export function addVncCommand(vm: RoostCommand): void {
  vm.command("vnc <vm>")
    .description("Open a VM's display in a VNC viewer. If no viewer is installed, print a local address and a password to connect with.")
    .option("--port <port>", "Listen on this local port instead of opening a viewer")
    .sessionAction((session, name: string, { port }: { port?: string }) => showScreen(session, name, port));
}

async function showScreen(session: Session, name: string, wanted: string | undefined): Promise<void> {
  const { io, client } = session;
  const port = wanted === undefined ? 0 : parseIntOption("--port", wanted, 1, 65_535);
  const { id } = await getVm(session, name);
  const target = { vm: id, kind: "vnc" };
  await probeScreen(session, target);
  const options = { port, signal: io.signal, failed: (error: Error) => void printError(io, error, name) };
  const local = await openVncPort(client, target, options);
  try {
    const hasDesktop = (io.env["DISPLAY"] ?? io.env["WAYLAND_DISPLAY"] ?? "") !== "";
    if (wanted === undefined && hasDesktop && (await launchViewer(io, local))) return;
    io.out(
      `Connect a VNC viewer to 127.0.0.1:${local.port} to see the screen of ${name}. The password is ${local.password}\nPress Ctrl-C to stop.\n`,
    );
    if (!io.signal.aborted) await new Promise((resolve) => io.signal.addEventListener("abort", resolve, { once: true }));
  } finally {
    local.close();
  }
}

/** Surfaces errors before a viewer opens, because the viewer could not display them. */
async function probeScreen({ io, client }: Session, target: { vm: string; kind: string }): Promise<void> {
  for await (const _ of client.connect("ConsoleService", "ConnectVm", { first: { target }, more: emptyInput() }, { signal: io.signal }))
    return;
}

/** Resolves when the viewer exits. Returns false if none is installed. The password goes in a file, because other users can read arguments. */
async function launchViewer(io: Io, { port, password }: VncPort): Promise<boolean> {
  await using dir = await createTempDir(join(tmpdir(), "roost-vnc-"));
  const connectionFile = join(dir.path, "console.vv");
  const passwordFile = join(dir.path, "passwd");
  await writeFile(connectionFile, `[virt-viewer]\ntype=vnc\nhost=127.0.0.1\nport=${port}\npassword=${password}\n`, { mode: 0o600 });
  await writeFile(passwordFile, encodePasswordFile(password), { mode: 0o600 });
  io.err(`If the viewer asks for a password, enter ${password}\n`);
  const viewers: [string, ...string[]][] = [
    ["remote-viewer", connectionFile],
    ["vncviewer", "-passwd", passwordFile, `127.0.0.1::${port}`],
    ["vinagre", `vnc://127.0.0.1:${port}`],
  ];
  for (const viewer of viewers) {
    try {
      await io.run(viewer);
      return true;
    } catch (thrown) {
      if ((thrown as NodeJS.ErrnoException).code !== "ENOENT") throw thrown;
    }
  }
  return false;
}
