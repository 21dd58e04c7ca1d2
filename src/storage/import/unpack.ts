/** Writes a stream into a sparse file, and decompresses it on the way. Host programs do the work, in a sandbox. */
import { lstat } from "../../base/files/no-follow.ts";
import { invalid } from "../../base/errors.ts";
import { markHandled } from "../../base/failures.ts";
import { COMMAND_NOT_FOUND } from "../../base/process/jail.ts";
import { lastOutputLine, ProgramError, runProgram } from "../../base/process/run.ts";
import { formatBytes } from "../../base/units.ts";
import { findDecompressor } from "../images/validate-content.ts";
import type { CreateVolumeOptions } from "../pool.ts";
import { corruptError, type StreamSource } from "./source.ts";
import { sandbox } from "./sandbox.ts";

const MAGIC_BYTES = 6;

/** Throws `invalid` as soon as the output exceeds `maxBytes`. */
export async function unpack(
  { name, stream, streamBytes, format }: StreamSource,
  path: string,
  { maxBytes, signal, progress }: Pick<CreateVolumeOptions, "progress"> & { maxBytes: number; signal: AbortSignal },
): Promise<void> {
  const chunks = stream[Symbol.asyncIterator]();
  let start = Buffer.alloc(0);
  for (let next; start.length < MAGIC_BYTES && (next = await chunks.next()).done !== true;) start = Buffer.concat([start, next.value]);
  async function* input(): AsyncGenerator<Uint8Array> {
    let doneBytes = start.length;
    yield start;
    for await (const chunk of { [Symbol.asyncIterator]: () => chunks }) {
      doneBytes += chunk.length;
      progress?.(doneBytes, Math.max(doneBytes, streamBytes ?? 0));
      yield chunk;
    }
  }
  const program = format === "raw" ? undefined : findDecompressor(start);
  const write = `dd of="$0" bs=64K count=${maxBytes + 1} iflag=fullblock,count_bytes conv=sparse status=none`;
  const script = program === undefined ? write : `${program} -dc | ${write}`;
  const options = { ...sandbox({ write: [path] }), what: `unpacking ${name}`, input: input(), signal };
  try {
    await runProgram("bash", ["-o", "pipefail", "-c", script, path], options);
  } catch (error) {
    if (!(error instanceof ProgramError) || error.exit === null || /^dd:/m.test(error.stderr)) throw error;
    if (error.exit === COMMAND_NOT_FOUND)
      throw invalid(
        "file",
        `${name} is compressed with ${program}, which is not installed on the node`,
        "install it, or decompress the file",
      );
    if ((await lstat(path)).size <= maxBytes) throw corruptError(name, lastOutputLine(error.stderr));
  } finally {
    // Not awaited, because a stalled source may never answer.
    markHandled(chunks.return?.());
  }
  if ((await lstat(path)).size > maxBytes)
    throw invalid("file", `${name} unpacks to more than its limit of ${formatBytes(maxBytes)}`, "check that the file is what you expect");
}
