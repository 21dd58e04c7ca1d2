/**
 * Software TPMs (Debian packages `swtpm` and `swtpm-tools`). Each domain with a TPM has its own swtpm process, which QEMU connects to. The
 * TPM state is a single file that the caller stores.
 */
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runProgram } from "../../base/process/run.ts";
import type { DomainRef, DomainSpec } from "../driver.ts";
import { domainName } from "../libvirt/domain-mark.ts";

const START_TIMEOUT_MS = 10_000;
/** Setup generates several keys, which takes seconds on a busy host. */
const SETUP_TIMEOUT_MS = 120_000;

export function hasSwtpm(): boolean {
  return ["swtpm", "swtpm_setup"].every((program) => existsSync(`/usr/bin/${program}`));
}

/** Creates a TPM with its own keys and certificates. `use` gets its state file, which is deleted afterwards. */
export async function withNewTpm<T>(signal: AbortSignal | undefined, use: (path: string) => Promise<T>): Promise<T> {
  const dir = await mkdtemp(join(tmpdir(), "roost-tpm-"));
  try {
    const path = join(dir, "state.raw");
    await writeFile(path, "");
    const args = ["--tpm2", "--tpm-state", `file://${path}`, "--create-ek-cert", "--create-platform-cert", "--lock-nvram"];
    await runProgram("swtpm_setup", args, { what: "creating a TPM", timeoutMs: SETUP_TIMEOUT_MS, signal, package: "swtpm-tools" });
    return await use(path);
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

/** Where a domain's QEMU finds its TPM. libvirt's AppArmor profile allows the QEMU to use a socket with this name (virt-aa-helper.c). */
export function tpmSocket(dir: string, spec: Pick<DomainSpec, "vmId" | "generation" | "name">): string {
  return join(dir, `tpm.tunnelmigrate.dest.${domainName(spec, spec.name)}`);
}

/** @param owner the user as which QEMU runs; null: the same as this process */
export async function startTpm(dir: string, spec: DomainSpec, owner: { uid: number; gid: number } | null): Promise<void> {
  if (spec.tpm === undefined) return;
  await stopTpm(dir, spec);
  await mkdir(dir, { recursive: true, mode: 0o711 });
  const socket = tpmSocket(dir, spec);
  await rm(socket, { force: true });
  const access = owner === null ? "" : `,uid=${owner.uid},gid=${owner.gid}`;
  const args = ["socket", "--tpm2", "--daemon", "--terminate", "--pid", `file=${pidFile(dir, spec)}`];
  args.push("--tpmstate", `backend-uri=file://${spec.tpm.statePath},mode=0600`, "--ctrl", `type=unixio,path=${socket},mode=0600${access}`);
  await runProgram("swtpm", args, { what: "starting the VM's TPM", timeoutMs: START_TIMEOUT_MS, package: "swtpm" });
}

/** Kills a domain's TPM process, if any. Uses SIGKILL, because it must not write to its state again. */
export async function stopTpm(dir: string, ref: DomainRef): Promise<void> {
  const file = pidFile(dir, ref);
  const pid = Number(await readFile(file, "utf8").catch(() => ""));
  if (pid === 0) return;
  // The pid may have been reused.
  const commandLine = await readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "");
  if (commandLine.includes(file)) process.kill(pid, "SIGKILL");
  await rm(file, { force: true });
}

function pidFile(dir: string, { vmId, generation }: DomainRef): string {
  return join(dir, `tpm-${vmId}-g${generation}.pid`);
}
