/** `roost vm exec` and `roost vm cp` (docs/how-to/guests.md). */
import { basename, join } from "node:path";
import { abortable } from "../../../base/async/timeout.ts";
import { invalid, notFound, RoostError } from "../../../base/errors.ts";
import { settled } from "../../../base/failures.ts";
import { IS_WINDOWS } from "../../../base/platform.ts";
import { type OptionValues, parseDurationOption } from "../../../base/text/option-values.ts";
import { formatBytes } from "../../../base/units.ts";
import { COPY_LIMITS, EXEC_LIMITS } from "../../../model/vm/guest-commands.ts";
import { addRequestId, getCallLimits, type Session } from "../../client/session.ts";
import { rechunk } from "../../client/upload.ts";
import { type RoostCommand, VOTERS_ONLY } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { type Io, printNote } from "../../io.ts";
import { TransferProgress } from "../../output/transfer-progress.ts";

/** On top of the time limit, for a guest that is slow to start or to stop the command. */
const CALL_MARGIN_MS = 180_000;
const SLOW_INPUT_MS = 3_000;
const MAX_EXIT_CODE = 255;

const EXEC_OPTIONS = [
  ["--shell", "Run the command with /bin/sh, or with PowerShell on Windows"],
  ["--time-limit <duration>", "Kill the command after this time (default: 1m, at most 1h)", "time_limit_ms"],
  ["-n, --no-stdin", "Do not pass on standard input"],
] as const;

type ExecOptions = Omit<OptionValues<typeof EXEC_OPTIONS>, "stdin"> & { stdin: boolean };

export function addExecCommands(vm: RoostCommand): void {
  vm.command("exec <vm> <command...>")
    .summary("Run a command in a VM, using its guest agent")
    .description(
      "Run a command in a VM as root or SYSTEM, using its guest agent. It needs no network. Prints the output when the command has ended, " +
        "and exits with its exit code.",
    )
    .addOptions(EXEC_OPTIONS)
    .addHelpText(
      "after",
      `
Examples:
  roost vm exec web1 -- ip address
  roost vm exec web1 --shell 'dmesg | tail'
  roost vm exec web1 -- sh < setup.sh`,
    )
    .sessionAction(exec, VOTERS_ONLY);

  vm.command("cp <source> <destination>")
    .summary("Copy a file to or from a VM, using its guest agent")
    .description(
      "Copy a file to or from a VM, using its guest agent. Write the file in the VM as VM:PATH, and use - for standard input or output. " +
        "An existing file is replaced only once the copy is complete.",
    )
    .addHelpText(
      "after",
      `
Examples:
  roost vm cp nginx.conf web1:/etc/nginx/
  roost vm cp 'dc1:C:\\Windows\\debug\\netlogon.log' .`,
    )
    .sessionAction(copy, VOTERS_ONLY);
}

async function exec(session: Session, vm: string, command: string[], options: ExecOptions): Promise<void> {
  const { io, client } = session;
  const timeLimitMs = parseDurationOption("--time-limit", options.timeLimit ?? "1m", 1);
  // Prompts exist only if standard input is a terminal.
  const stdin = options.stdin && io.askSecret === null ? await readInput(io) : Buffer.alloc(0);
  const request = addRequestId(io, { vm, command, stdin, timeLimitMs, shell: options.shell === true });
  const limits = getCallLimits(session, Math.min(timeLimitMs, EXEC_LIMITS.mostMs) + CALL_MARGIN_MS);
  const result = await client.call("GuestService", "ExecGuest", request, { ...limits, isOnce: true });
  if (session.isStructured) await session.print(session.json("ExecGuestResponse")(result));
  else {
    // A terminal gets text, whose control characters are escaped.
    if (io.isTerminal) io.out(toText(result.stdout));
    else await io.raw.write(result.stdout);
    io.err(toText(result.stderr));
  }
  if (result.truncated) {
    printNote(io, "error", `the output was cut off after ${formatBytes(EXEC_LIMITS.outputBytes)}`);
    printNote(io, "hint", "redirect it to a file in the guest, and get that with `roost vm cp`");
  }
  if (result.timedOut)
    throw new RoostError({ kind: "timeout", what: "the command", afterMs: timeLimitMs }, "it was killed; allow more with `--time-limit`");
  // Those of Windows have 32 bits, and 256 must not become 0.
  if (result.exitCode !== 0) throw new Exit(result.exitCode > 0 ? Math.min(result.exitCode, MAX_EXIT_CODE) : MAX_EXIT_CODE);
  if (result.truncated) throw new Exit(EXIT.failed);
}

function toText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString().replaceAll("\r\n", "\n");
}

/** The guest agent needs all of it before the command starts. Stops just past the limit, which the server then reports. */
async function readInput(io: Io): Promise<Buffer> {
  using _ = setTimeout(() => io.err("Waiting for the end of standard input. If the command needs none, use --no-stdin.\n"), SLOW_INPUT_MS);
  const first = await abortable(rechunk(io.raw.input(), EXEC_LIMITS.inputBytes + 1).next(), io.signal);
  return first.done === true ? Buffer.alloc(0) : first.value;
}

interface GuestPath {
  vm: string;
  path: string;
}

/** Null for a local path. */
function parseGuestPath(text: string): GuestPath | null {
  const [, vm, path = ""] = /^([\w-]+):(.*)$/s.exec(text) ?? [];
  const isDrive = vm?.length === 1 && (IS_WINDOWS || path.startsWith("\\"));
  return vm === undefined || isDrive ? null : { vm, path };
}

async function copy(session: Session, source: string, destination: string): Promise<void> {
  const from = parseGuestPath(source);
  const to = parseGuestPath(destination);
  if (from !== null && to === null) return await download(session, from, destination);
  if (from === null && to !== null) return await upload(session, source, to);
  throw invalid("", "expected one local path and one VM:PATH, such as web1:/etc/hosts", "write a local name that has a colon as ./NAME");
}

async function download(session: Session, { vm, path }: GuestPath, destination: string): Promise<void> {
  const { io, client } = session;
  const label = `${vm}:${path}`;
  const isDirectory = destination !== "-" && (destination.endsWith("/") || (await io.statFile(destination))?.type === "directory");
  const local = isDirectory ? join(destination, basename(path.replaceAll("\\", "/"))) : destination;
  await using file = local === "-" ? null : await io.createFile(local, { replace: true });
  const progress = new TransferProgress(io, label, "received");
  let bytes = 0;
  for await (const { data, sizeBytes } of client.watch("GuestService", "DownloadGuestFile", { vm, path }, { signal: io.signal })) {
    if (file === null && io.isTerminal) io.out(toText(data));
    else await (file ?? io.raw).write(data);
    bytes += data.length;
    progress.report(bytes, sizeBytes < bytes ? null : sizeBytes);
  }
  if (io.signal.aborted) throw new Exit(EXIT.interrupted);
  await file?.commit();
  if (file !== null) await printCopied(session, label, local, bytes);
}

async function upload(session: Session, source: string, { vm, path }: GuestPath): Promise<void> {
  const { io, client } = session;
  const file = source === "-" ? undefined : await io.statFile(source);
  if (file === null) throw notFound("file", source);
  if (file?.type === "directory") throw invalid("source", `${source} is a directory`, "only single files can be copied; pack it first");
  if (file !== undefined && file.sizeBytes > COPY_LIMITS.fileBytes)
    throw invalid("source", `${source} is larger than ${formatBytes(COPY_LIMITS.fileBytes)}`, "copy it over the network, or on a volume");
  const mode = file?.type !== "file" || IS_WINDOWS ? "" : file.mode.toString(8).padStart(3, "0");
  const limits = getCallLimits(session, CALL_MARGIN_MS);
  const progress = new TransferProgress(io, source, "sent");
  let sent = { path, uploadId: "" };
  let offset = 0;
  const send = async (data: Uint8Array, more: boolean): Promise<void> => {
    const request = { vm, ...sent, name: file === undefined ? "" : basename(source), mode, offset, data, more };
    // An interrupt waits for the chunk, so that the partial file can be deleted.
    sent = await client.call("GuestService", "UploadGuestFile", request, { timeoutMs: limits.timeoutMs });
    offset += data.length;
    progress.report(offset, file?.type === "file" ? file.sizeBytes : null);
  };
  try {
    const chunks = rechunk(file === undefined ? io.raw.input() : io.streamFile(source), COPY_LIMITS.requestBytes);
    for (let isFull = true; isFull;) {
      const next = await abortable(chunks.next(), io.signal);
      const data = next.done === true ? Buffer.alloc(0) : next.value;
      isFull = data.length === COPY_LIMITS.requestBytes;
      await send(data, isFull);
    }
  } catch (error) {
    const request = { vm, ...sent, cancel: true };
    if (sent.uploadId !== "") await settled(client.call("GuestService", "UploadGuestFile", request, { timeoutMs: limits.timeoutMs }));
    throw error;
  }
  await printCopied(session, source, `${vm}:${sent.path}`, offset);
}

async function printCopied({ io, isStructured, print }: Session, source: string, destination: string, sizeBytes: number): Promise<void> {
  if (isStructured) await print({ source, destination, sizeBytes });
  else io.out(`${source}: copied ${formatBytes(sizeBytes)} to ${destination}\n`);
}
