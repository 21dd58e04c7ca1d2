/** Copies files from and to a guest, through its agent. Each chunk names its position, so that it is safe to repeat. */
import { invalid, precondition, type RoostError } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { flag, number, object, text, wholeNumber } from "../../base/schema.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";
import { formatBytes } from "../../base/units.ts";
import type {
  DownloadGuestFileRequest__Output,
  DownloadGuestFileResponse,
  UploadGuestFileRequest__Output,
  UploadGuestFileResponse__Output,
} from "../../gen/roost/v1/guest.ts";
import { type Argv, COPY_LIMITS, type GuestSystem, requireGuestPath } from "../../model/vm/guest-commands.ts";
import { auditOutcome } from "../auth/audit-notes.ts";
import type { CallContext } from "../context.ts";
import { type GuestChannel, openGuestChannel } from "./guest-channel.ts";
import { runHelper } from "./guest-exec.ts";
import { isRefusal } from "../../hypervisor/guest-agents.ts";

const UPLOAD_ID_BYTES = 6;
const DEFAULT_MODE = 0o644;
const MAX_REASON_LENGTH = 300;

/** An open file in a guest. */
class GuestFile implements AsyncDisposable {
  readonly #channel: GuestChannel;
  readonly #handle: number;

  constructor(channel: GuestChannel, handle: number) {
    this.#channel = channel;
    this.#handle = handle;
  }

  static async open(channel: GuestChannel, path: string, mode: "rb" | "r+b"): Promise<GuestFile> {
    return new GuestFile(channel, await channel.send({ execute: "guest-file-open", arguments: { path, mode } }, wholeNumber));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await settled(this.#channel.send({ execute: "guest-file-close", arguments: { handle: this.#handle } }, object({})));
  }

  /** Returns the new position. */
  async seek(offset: number, whence: "set" | "end" = "set"): Promise<number> {
    const command = { execute: "guest-file-seek", arguments: { handle: this.#handle, offset, whence } };
    return (await this.#channel.send(command, object({ position: number }))).position;
  }

  async read(offset: number): Promise<{ data: Buffer; isLast: boolean }> {
    for (;;) {
      await this.seek(offset);
      const command = { execute: "guest-file-read", arguments: { handle: this.#handle, count: COPY_LIMITS.readBytes } };
      const answer = await this.#channel.sendUnlessLost(command, object({ "buf-b64": text, eof: flag }));
      if (answer === null) continue;
      const data = Buffer.from(answer["buf-b64"], "base64");
      return { data, isLast: answer.eof || data.length === 0 };
    }
  }

  async write(offset: number, data: Uint8Array): Promise<void> {
    await this.seek(offset);
    for (let done = 0; done < data.length;) {
      const chunk = data.subarray(done, done + COPY_LIMITS.writeBytes);
      const command = { execute: "guest-file-write", arguments: { handle: this.#handle, "buf-b64": chunk.toBase64() } };
      const answer = await this.#channel.sendUnlessLost(command, object({ count: wholeNumber }));
      if (answer === null) await this.seek(offset + done);
      else if (answer.count === chunk.length) done += chunk.length;
      else throw precondition("guest-file-failed", "the guest has written only a part of the data");
    }
    // A full disk may show only now.
    await this.#channel.send({ execute: "guest-file-flush", arguments: { handle: this.#handle } }, object({}));
  }
}

export async function* downloadGuestFile(
  { vm, path }: DownloadGuestFileRequest__Output,
  context: CallContext,
): AsyncGenerator<DownloadGuestFileResponse> {
  using channel = await openGuestChannel(context, vm);
  const explain = explainRefusal(channel, "read", path);
  requireGuestPath(await channel.detectSystem(), path);
  const entry = { action: "DownloadGuestFile", subject: `${channel.vm.definition.name}:${path}` };
  await using file = await auditOutcome(context, entry, GuestFile.open(channel, path, "rb").catch(explain), () => "opened");
  // Reading comes first, because a directory claims to have a huge size.
  let chunk = await file.read(0).catch(explain);
  const sizeBytes = chunk.isLast ? chunk.data.length : await file.seek(0, "end").catch(explain);
  for (let offset = 0; ; chunk = await file.read(offset).catch(explain)) {
    offset += chunk.data.length;
    if (Math.max(offset, sizeBytes) > COPY_LIMITS.fileBytes) throw tooLargeError();
    if (chunk.isLast && offset < sizeBytes) throw precondition("guest-file-failed", `${path} was truncated during the copy`);
    channel.requireAccess();
    yield { data: chunk.data, sizeBytes };
    if (chunk.isLast) return;
    context.signal.throwIfAborted();
  }
}

export async function uploadGuestFile(
  request: UploadGuestFileRequest__Output,
  context: CallContext,
): Promise<UploadGuestFileResponse__Output> {
  requireValidUpload(request);
  const { uploadId, more, cancel, offset, data } = request;
  using channel = await openGuestChannel(context, request.vm, uploadId !== "");
  const system = await channel.detectSystem();
  requireGuestPath(system, request.path);
  const work = applyUpload(channel, system, request, uploadId || context.newSecret(UPLOAD_ID_BYTES).toHex());
  // The chunks in between only change the partial file.
  if (uploadId !== "" && more) return await work;
  const entry = { action: "UploadGuestFile", subject: `${channel.vm.definition.name}:${request.path}` };
  return await auditOutcome(context, entry, work, ({ path }) =>
    cancel ? "cancelled" : more ? "started" : `wrote ${formatBytes(offset + data.length)} to ${path}`,
  );
}

function requireValidUpload({ uploadId, name, mode, cancel, offset, data }: UploadGuestFileRequest__Output): void {
  if (uploadId === "" ? cancel || offset !== 0 : !/^[\da-f]{12}$/.test(uploadId))
    throw invalid("upload_id", "expected the ID from the response to the first chunk");
  if (/[/\\]|^\.\.?$/.test(name)) throw invalid("name", "expected a file name without a directory");
  if (!/^(?:0?[0-7]{3})?$/.test(mode)) throw invalid("mode", "expected three octal digits, such as 644");
  if (offset < 0) throw invalid("offset", "must not be negative");
  if (data.length > COPY_LIMITS.requestBytes)
    throw invalid("data", `expected at most ${formatBytes(COPY_LIMITS.requestBytes)}`, "send a larger file in several chunks");
  if (offset + data.length > COPY_LIMITS.fileBytes) throw tooLargeError();
}

async function applyUpload(
  channel: GuestChannel,
  system: GuestSystem,
  request: UploadGuestFileRequest__Output,
  uploadId: string,
): Promise<UploadGuestFileResponse__Output> {
  const { name, offset, data, more, cancel } = request;
  const suffix = `.roost-${uploadId}.partial`;
  const run = async (argv: Argv): Promise<string> => {
    const { exitCode, stdout, stderr } = await runHelper(channel, argv);
    if (exitCode !== 0) throw fileError(channel, "write", request.path, stderr.toString() || `exit code ${exitCode}`);
    return stdout.toString();
  };
  const path = request.uploadId === "" ? await run(system.beginCopy({ path: request.path, name, suffix })) : request.path;
  const partial = path + suffix;
  const write = async (): Promise<void> => {
    await using file = await GuestFile.open(channel, partial, "r+b");
    const sizeBytes = await file.seek(0, "end");
    // The same chunk may come twice, but none may be left out.
    if (sizeBytes < offset || sizeBytes > offset + data.length) throw invalid("offset", `expected ${sizeBytes}, the size so far`);
    await file.write(offset, data);
  };
  try {
    if (!cancel) await write().catch(explainRefusal(channel, "write", path));
    const mode = request.mode === "" ? DEFAULT_MODE : Number.parseInt(request.mode, 8);
    if (cancel || !more) await run(cancel ? system.remove(partial) : system.finishCopy({ path, partial, mode }));
  } catch (error) {
    if (!cancel) await settled(run(system.remove(partial)));
    throw error;
  }
  return { path, uploadId: more && !cancel ? uploadId : "" };
}

function explainRefusal(channel: GuestChannel, verb: "read" | "write", path: string): (thrown: unknown) => never {
  return (thrown) => {
    throw isRefusal(thrown) ? fileError(channel, verb, path, thrown.detail) : thrown;
  };
}

/** @param said the guest's message, whose last part is the cause */
function fileError({ vm }: GuestChannel, verb: "read" | "write", path: string, said: string): RoostError {
  const reason = sanitizeForeign(said.trim().split(": ").at(-1)!.slice(0, MAX_REASON_LENGTH));
  const hint = /is a directory/i.test(reason) ? "only single files can be copied; name a file, such as an archive" : undefined;
  return precondition("guest-file-failed", `cannot ${verb} ${path} in VM ${vm.definition.name}: ${reason}`, hint);
}

function tooLargeError(): RoostError {
  return invalid("path", `the file is larger than ${formatBytes(COPY_LIMITS.fileBytes)}`, "copy it over the network, or on a volume");
}
