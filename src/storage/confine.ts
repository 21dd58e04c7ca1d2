/**
 * The only way to run a tool on a volume. The tool sees only the files of its own operation, because whoever can write to a pool can point it
 * at any other file of this host: with a symbolic link, a qcow2 header that changes after it was checked, or an RBD image that is redirected
 * (`rbd migration prepare --import-only`).
 */
import { unavailable } from "../base/errors.ts";
import type { JailFiles } from "../base/process/jail.ts";
import { type Command, PRIVILEGES } from "../base/process/privileges.ts";
import { type RunLimit, type RunOptions, type RunResult, runProgram } from "../base/process/run.ts";
import { type DiskAddress, listLocalPaths } from "../model/volume/disk.ts";

/** Each is an existing file's resolved path, or a volume. */
export interface ToolFiles {
  read?: readonly (string | DiskAddress)[];
  write?: readonly (string | DiskAddress)[];
  /** This host's own directories. */
  trusted?: readonly string[];
}

type ToolPrivileges = typeof PRIVILEGES.volumeTool | typeof PRIVILEGES.networkVolumeTool;

export type ToolCommand = Command<ToolPrivileges>;

export function confineTool({ read = [], write = [], trusted = [] }: ToolFiles): { privileges: ToolPrivileges; files: JailFiles } {
  const listFiles = (all: typeof read): string[] =>
    all.flatMap((one) => (typeof one === "string" ? one : one.kind === "file" ? one.path : []));
  const volumes = [...read, ...write].filter((one) => typeof one !== "string");
  const sockets = volumes.flatMap((one) => (one.kind === "nbd" ? one.socketPath : []));
  const local = volumes.flatMap((one) => (one.kind === "file" || one.kind === "nbd" ? [] : listLocalPaths(one)));
  const needsNetwork = volumes.some(({ kind }) => kind === "network");
  return {
    privileges: needsNetwork ? PRIVILEGES.networkVolumeTool : PRIVILEGES.volumeTool,
    files: { read: listFiles(read), write: listFiles(write), sockets, trusted: [...trusted, ...local] },
  };
}

/**
 * Like `runProgram`.
 * @param options `outlivesAgent`: killing the tool would do damage. Any other ends with the agent, because it would keep its files locked.
 */
export function runTool(
  [tool, ...args]: ToolCommand,
  options: ToolFiles & RunOptions & RunLimit & { outlivesAgent?: true },
): Promise<RunResult> {
  return runProgram(tool, args, {
    package: tool.startsWith("qemu-") ? "qemu-utils" : "coreutils",
    ...options,
    ...confineTool(options),
    ...(options.outlivesAgent !== true && { parentDeathSignal: "KILL" }),
  }).then(requireFlushed);
}

/**
 * QEMU's tools write a qcow2 image's tables as they close it, and exit with 0 even if that fails. A later sync does not notice either, because
 * the kernel reports a write error only once.
 */
export function requireFlushed(result: RunResult): RunResult {
  const [line] = /Failed to flush the .* cache.*/.exec(result.stderr) ?? [];
  if (line === undefined) return result;
  throw unavailable(
    "disk-io-error",
    `the volume was not written completely: ${line}`,
    "check the pool's free space, and `dmesg` on this node",
  );
}
