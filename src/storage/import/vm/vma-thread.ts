/** The thread that extracts the disks of a Proxmox VE backup into sparse files. It opens only the files that it is given. */
import { writeSync } from "node:fs";
import { parentPort, workerData } from "node:worker_threads";
import { asRoostError, type ErrorInfo } from "../../../base/errors.ts";
import { open } from "../../../base/files/no-follow.ts";
import { COMMAND_NOT_FOUND } from "../../../base/process/jail.ts";
import { lastOutputLine, ProgramError, runProgram } from "../../../base/process/run.ts";
import { corruptError } from "../source.ts";
import { extractVma } from "./vma.ts";
import { sandbox } from "../sandbox.ts";

export interface VmaRequest {
  name: string;
  path: string;
  /** The program, which `decompressHead` has accepted. */
  compression: string | undefined;
  disks: { address: string; path: string; sizeBytes: number }[];
}

/** The thread stops when it receives any message. */
export type VmaReport = { writtenBytes: number } | { error: { fault: ErrorInfo; hint: string | undefined } | null };

const PROGRESS_BYTES = 2 ** 26;

const report = (message: VmaReport): void => parentPort?.postMessage(message);

async function extract({ name, path, compression, disks }: VmaRequest, signal: AbortSignal): Promise<void> {
  let writtenBytes = 0;
  await using files = new AsyncDisposableStack();
  const outputs = disks.map(async ({ address, sizeBytes, path: output }) => {
    const { fd } = files.use(await open(output, "r+"));
    const write = (data: Buffer, offset: number): void => {
      for (let done = 0; done < data.length;) done += writeSync(fd, data, done, data.length - done, offset + done);
      if ((writtenBytes += data.length) % PROGRESS_BYTES < data.length) report({ writtenBytes });
    };
    return [address, { sizeBytes, write }] as const;
  });
  const parser = extractVma(name, new Map(await Promise.all(outputs)));
  let wanted = parser.next();
  let held: Buffer = Buffer.alloc(0);
  const onData = (chunk: Buffer): void => {
    held = Buffer.concat([held, chunk]);
    while (wanted.done !== true && held.length >= wanted.value) {
      const part = held.subarray(0, wanted.value);
      held = held.subarray(wanted.value);
      wanted = parser.next(part);
    }
  };
  // zstd ignores a link unless it is forced, so each program reads its standard input.
  const script = `exec ${compression === undefined ? "cat" : `${compression} -dc`} < "$0"`;
  const options = { ...sandbox({ read: [path] }), what: `reading ${name}`, signal, onData };
  await runProgram("sh", ["-c", script, path], options).catch((error: unknown) => {
    const isCorrupt =
      error instanceof ProgramError && error.exit !== COMMAND_NOT_FOUND && /^(?:gzip|zstd|lzop|\/\*stdin)/m.test(error.stderr);
    throw isCorrupt ? corruptError(name, lastOutputLine(error.stderr)) : error;
  });
  while (wanted.done !== true) wanted = parser.next(held);
}

const stop = new AbortController();
parentPort?.once("message", () => stop.abort());
extract(workerData as VmaRequest, stop.signal).then(
  () => report({ error: null }),
  (thrown: unknown) => {
    const { fault, hint } = asRoostError(thrown);
    report({ error: { fault, hint } });
  },
);
