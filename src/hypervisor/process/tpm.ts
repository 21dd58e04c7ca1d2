/**
 * Software TPMs (Debian packages `swtpm` and `swtpm-tools`). Each domain with a TPM has its own swtpm process, which QEMU connects to. The
 * TPM state is a single volume that the caller stores. swtpm needs a file, so a network disk is mounted with FUSE
 * (docs/design/network-storage.md). So is a device, which swtpm would read through the page cache.
 */
import { hash } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { sleep } from "../../base/async/timeout.ts";
import { nullIfGone, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import * as noFollow from "../../base/files/no-follow.ts";
import { startDetached } from "../../base/process/detached.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { killProcessGroup, lastOutputLine, runProgram } from "../../base/process/run.ts";
import { type DiskAddress, formatDiskAddress, listLocalPaths } from "../../model/volume/disk.ts";
import { NETWORK_TPM_BYTES } from "../../model/volume/nvram.ts";
import { sendSignal } from "../../base/process/pid.ts";
import { toQemuImage } from "../../model/volume/qemu-image.ts";
import type { DomainRef, DomainSpec } from "../driver.ts";
import { domainName } from "../libvirt/domain-mark.ts";
import { createTempDir, removeTree } from "../../base/files/runtime-dirs.ts";

/** The pid files of swtpm and of the export, and the export's mount point. */
type RunFile = "pid" | "export" | "state";

const START_TIMEOUT_MS = 10_000;
/** Version 1 of swtpm's state file (swtpm_nvstore_linear.h). Each entry begins with the offset of its data. */
const HEADER = { signature: "nilmptws\x01", sizeAt: 10, entriesAt: 12, entryBytes: 12 };
const PAGE_BYTES = 4_096;
const EXPORT_EXIT_MS = 2_000;
const POLL_MS = 20;
/** Setup generates several keys, which takes seconds on a busy host. */
const SETUP_TIMEOUT_MS = 120_000;

export function hasSwtpm(): boolean {
  return ["swtpm", "swtpm_setup"].every((program) => existsSync(`/usr/bin/${program}`));
}

/** Creates a TPM with its own keys and certificates. `use` gets its state file, which is deleted afterwards. */
export async function withNewTpm<T>(signal: AbortSignal | undefined, use: (path: string) => Promise<T>): Promise<T> {
  await using dir = await createTempDir(join(tmpdir(), "roost-tpm-"));
  const path = join(dir.path, "state.raw");
  await writeFile(path, "");
  const args = ["--tpm2", "--tpm-state", `file://${path}`, "--create-ek-cert", "--create-platform-cert", "--lock-nvram"];
  await runProgram("swtpm_setup", args, {
    privileges: PRIVILEGES.tpmSetup,
    files: { trusted: [dir.path] },
    what: "creating a TPM",
    timeoutMs: SETUP_TIMEOUT_MS,
    signal,
    package: "swtpm-tools",
  });
  await noFollow.writeFile(path, alignState(await noFollow.readFile(path)));
  return await use(path);
}

/**
 * Turns the permanent state from swtpm's directory into a state file, whose first entry it becomes. Each entry has the offset and the length of its
 * data, and the space that is reserved for it. A state file stays as it is.
 */
export function toStateFile(state: Buffer): Buffer {
  const roundUp = (bytes: number): number => Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES;
  if (state.toString("latin1", 0, HEADER.signature.length) === HEADER.signature) return Buffer.concat([state], roundUp(state.length));
  const header = Buffer.alloc(PAGE_BYTES);
  header.write(HEADER.signature, "latin1");
  header.writeUInt16LE(PAGE_BYTES, HEADER.sizeAt);
  for (const [i, value] of [PAGE_BYTES, state.length, roundUp(state.length)].entries())
    header.writeUInt32LE(value, HEADER.entriesAt + 4 * i);
  return Buffer.concat([header, state], PAGE_BYTES + roundUp(state.length));
}

/**
 * swtpm syncs as many pages as its state is long. If the state starts in the middle of a page, its end may stay in the page cache, and be lost with
 * the node. swtpm stores the state after the header, whose size it reads from the header, so this pads the header to a page.
 */
function alignState(file: Buffer): Buffer {
  if (file.toString("latin1", 0, HEADER.signature.length) !== HEADER.signature) return file;
  const headerBytes = file.readUInt16LE(HEADER.sizeAt);
  const aligned = Buffer.concat([Buffer.concat([file.subarray(0, headerBytes)], PAGE_BYTES), file.subarray(headerBytes)]);
  aligned.writeUInt16LE(PAGE_BYTES, HEADER.sizeAt);
  for (let at = HEADER.entriesAt; at < headerBytes; at += HEADER.entryBytes) {
    const offset = file.readUInt32LE(at);
    if (offset !== 0) aligned.writeUInt32LE(offset - headerBytes + PAGE_BYTES, at);
  }
  return aligned;
}

/** Where a domain's QEMU finds its TPM. libvirt's AppArmor profile allows the QEMU to use a socket with this name (virt-aa-helper.c). */
export function tpmSocket(dir: string, spec: Pick<DomainSpec, "vmId" | "generation" | "name">): string {
  return join(runDir(dir, spec), `t.tunnelmigrate.dest.${domainName(spec, spec.name)}`);
}

/** @param owner the user as which QEMU runs; null: the same as this process */
export async function startTpm(dir: string, spec: DomainSpec, owner: { uid: number; gid: number } | null): Promise<void> {
  if (spec.tpm === undefined) return;
  await stopTpm(dir, spec);
  await mkdir(runDir(dir, spec), { recursive: true, mode: 0o711 });
  const socket = tpmSocket(dir, spec);
  const access = owner === null ? "" : `,uid=${owner.uid},gid=${owner.gid}`;
  const { state } = spec.tpm;
  const path = state.kind === "file" ? state.path : runFile(dir, spec, "state");
  const args = ["socket", "--tpm2", "--terminate", "--pid", `file=${runFile(dir, spec, "pid")}`];
  args.push("--tpmstate", `backend-uri=file://${path},mode=0600`, "--ctrl", `type=unixio,path=${socket},mode=0600${access}`);
  if (state.kind !== "file") return await startOnExport(dir, spec, state, args);
  await writeFile(statePathFile(dir, spec), path);
  await runProgram("swtpm", [...args, "--daemon"], {
    privileges: PRIVILEGES.tpm,
    files: { write: [path], trusted: [runDir(dir, spec)] },
    what: "starting the VM's TPM",
    timeoutMs: START_TIMEOUT_MS,
    package: "swtpm",
  });
}

/**
 * The export is a child of swtpm and ends with it, as swtpm does with QEMU. Its mount is in their jail, so no kill leaves anything behind, and an RBD
 * image cannot be redirected to a file of this host. qemu-storage-daemon writes its pid file once the export is mounted.
 */
const EXPORT_SCRIPT = `
setpriv --pdeathsig TERM qemu-storage-daemon --pidfile "$PID_FILE" \${SECRET:+--object "$SECRET"} --blockdev "$BLOCKDEV" --export "$EXPORT" &
until [ -s "$PID_FILE" ]; do kill -0 $! 2>/dev/null || exit 1; sleep 0.02; done
exec setpriv --bounding-set=-all,+dac_override,+chown swtpm "$@"`;

async function startOnExport(dir: string, ref: DomainRef, state: DiskAddress, swtpmArgs: readonly string[]): Promise<void> {
  const mountpoint = runFile(dir, ref, "state");
  const logPath = `${runDir(dir, ref)}.log`;
  await writeFile(mountpoint, "", { mode: 0o600, flag: "wx" });
  const { objects, blockdev } = toQemuImage({ ...state, format: "raw" });
  const env = {
    PID_FILE: runFile(dir, ref, "export"),
    SECRET: objects[1] ?? "",
    // With a fixed size, swtpm's attempts to shrink its file are refused, which it accepts.
    BLOCKDEV: JSON.stringify({ ...blockdev, "node-name": "state", size: NETWORK_TPM_BYTES, cache: { direct: true } }),
    EXPORT: JSON.stringify({ type: "fuse", id: "state", "node-name": "state", mountpoint, writable: true, "allow-other": "off" }),
  };
  const started = startDetached(["sh", "-c", EXPORT_SCRIPT, "sh", ...swtpmArgs], {
    privileges: PRIVILEGES.networkTpm,
    files: { trusted: [runDir(dir, ref), ...listLocalPaths(state)] },
    logPath,
    env,
  });
  for (const deadlineMs = performance.now() + START_TIMEOUT_MS; !existsSync(runFile(dir, ref, "pid")); await sleep(POLL_MS)) {
    if (started.exitReason() === null && performance.now() < deadlineMs) continue;
    const reason = lastOutputLine(await readFile(logPath, "utf8")) || `${formatDiskAddress(state)} is not responding`;
    killProcessGroup(started.pid, "SIGKILL");
    await stopTpm(dir, ref);
    throw unavailable("tpm-failed", `failed to start the VM's TPM: ${reason}`);
  }
}

/** Kills a domain's TPM process, if any. Uses SIGKILL, because it must not write to its state again. */
export async function stopTpm(dir: string, ref: DomainRef): Promise<void> {
  killProcess(await findProcess(runFile(dir, ref, "pid")));
  // An export that exits by itself releases its locks on the storage. One that hangs must not write later.
  const deadlineMs = performance.now() + EXPORT_EXIT_MS;
  while ((await findProcess(runFile(dir, ref, "export"))) !== null && performance.now() < deadlineMs) await sleep(POLL_MS);
  killProcess(await findProcess(runFile(dir, ref, "export")));
  for (const path of [`${runDir(dir, ref)}.log`, statePathFile(dir, ref)]) await rm(path, { force: true });
  await removeTree(runDir(dir, ref)).catch(ignore(["EISDIR", "ENOTDIR", "ENOTEMPTY"]));
}

/** The domain's swtpm and its state file. Null if it has none, or if the state is not a file. */
export async function findTpmState(dir: string, ref: DomainRef): Promise<{ pid: number; path: string } | null> {
  const pid = await findProcess(runFile(dir, ref, "pid"));
  if (pid === null) return null;
  const path = await nullIfGone(readFile(statePathFile(dir, ref), "utf8"));
  return path === null ? null : { pid, path };
}

async function findProcess(pidFile: string): Promise<number | null> {
  const pid = Number(String(await noFollow.readFile(pidFile).catch(ignore(["ENOENT", "ENXIO", "path-not-allowed"], "0"))));
  // The pid may have been reused.
  return pid > 0 && (await nullIfGone(readFile(`/proc/${pid}/cmdline`, "utf8")))?.includes(pidFile) === true ? pid : null;
}

function killProcess(pid: number | null): void {
  if (pid !== null) sendSignal(pid, "SIGKILL");
}

/** The only directory that this domain's swtpm can write to. Its name is short, because a socket's path is limited to 107 bytes. */
function runDir(dir: string, { vmId, generation }: DomainRef): string {
  return join(dir, `t${hash("sha256", `${vmId}/${generation}`, "base64url").slice(0, 9)}`);
}

function runFile(dir: string, ref: DomainRef, name: RunFile): string {
  return join(runDir(dir, ref), name);
}

/** Has the path of the state. swtpm can rewrite its command line, but not this file. */
function statePathFile(dir: string, ref: DomainRef): string {
  return `${runDir(dir, ref)}.path`;
}
