/**
 * Checks whether KVM actually works by running a guest. Opening /dev/kvm is not enough: on some nested hosts that succeeds, but guests are
 * extremely slow or do not run at all. So a boot sector is run emulated first, and must print its marker about as fast with KVM. Unlike a
 * fixed timeout, this comparison also works on a busy host.
 */
import { readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { isAbsolute, join } from "node:path";
import { asRoostError, unavailable } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { ProgramError, runProgram } from "../../base/process/run.ts";
import { formatDuration } from "../../base/units.ts";
import { createTempDir } from "../../base/files/runtime-dirs.ts";

export interface ProbeOptions {
  /** QEMU of the host's own architecture. */
  emulatorPath: string;
  arch: string;
  /** Time limit of one run. There are at most two. */
  timeoutMs: number;
  log: Logger;
  /** A file that records a success until the next boot, so that an agent which restarts on a busy host need not prove it again. */
  passedPath?: string | undefined;
}

export interface ProbeResult {
  kvm: boolean;
  /** For `node show` and the log. */
  reason: string;
}

/** KVM may take this many times as long as emulation. Where it works, it is as fast. Where it does not, it is 15 times slower. */
const MAX_KVM_SLOWDOWN = 3;
/** KVM always gets at least this time, because the first run includes module loading and cold caches. */
const MIN_KVM_TIMEOUT_MS = 1_000;

const MARKER = "roost-probe-ok";

/**
 * First sector of the probe's disk, up to the marker (16-bit code at 0x7c00):
 *
 *     xor ax, ax | mov ds, ax | mov si, 0x7c22          31c0 8ed8 be227c
 *   next: lodsb | test al, al | jz done                 ac 84c0 7412
 *     mov ah, al | mov dx, 0x3fd                        88c4 bafd03
 *   busy: in al, dx | test al, 0x20 | jz busy           ec a820 74fb     ; COM1 can take a byte
 *     mov al, ah | mov dx, 0x3f8 | out dx, al | jmp next  88e0 baf803 ee ebe9
 *   done: cli | hlt | jmp done                          fa f4 ebfc
 *     the marker and a zero byte follow at 0x7c22
 */
const BOOT_CODE = "31c08ed8be227cac84c0741288c4bafd03eca82074fb88e0baf803eeebe9faf4ebfc";

export function bootSector(): Uint8Array {
  const sector = new Uint8Array(512);
  const code = Buffer.from(BOOT_CODE, "hex");
  sector.set(code);
  sector.set(Buffer.from(`${MARKER}\n\0`, "latin1"), code.length);
  sector.set([0x55, 0xaa], 510);
  return sector;
}

/** Runs the probe, which takes a second or two. Throws `unavailable` only if not even an emulated guest runs, so that no VM could. */
export async function probeAcceleration(options: ProbeOptions): Promise<ProbeResult> {
  if (options.arch !== "x86_64") return { kvm: false, reason: `KVM is only probed on x86_64, not on ${options.arch}` };
  const { passedPath } = options;
  const bootId = await readFile("/proc/sys/kernel/random/boot_id", "utf8");
  if (passedPath !== undefined && (await readFile(passedPath, "utf8").catch(ignore("ENOENT"))) === bootId)
    return { kvm: true, reason: "the test guest has run on KVM since the host booted" };
  await using dir = await createTempDir(join(tmpdir(), "roost-probe-"));
  const diskPath = join(dir.path, "sector.raw");
  await writeFile(diskPath, bootSector());
  const emulated = await run("tcg", diskPath, options, options.timeoutMs);
  if (emulated.printedMs === null) {
    const hint = "install QEMU (Debian: qemu-system-x86, seabios) and restart the agent";
    throw unavailable("no-virtualization", `${options.emulatorPath} cannot run guests, even with emulation: ${emulated.said}`, hint);
  }
  const limitMs = Math.min(options.timeoutMs, Math.max(MIN_KVM_TIMEOUT_MS, emulated.printedMs * MAX_KVM_SLOWDOWN));
  const accelerated = await run("kvm", diskPath, options, limitMs);
  const result: ProbeResult =
    accelerated.printedMs === null
      ? {
          kvm: false,
          reason: `the test guest failed on KVM: ${accelerated.said} (it took ${formatDuration(emulated.printedMs)} with emulation)`,
        }
      : {
          kvm: true,
          reason: `the test guest ran on KVM in ${formatDuration(accelerated.printedMs)} (${formatDuration(emulated.printedMs)} with emulation)`,
        };
  options.log.info("probed hardware virtualization", { kvm: result.kvm, reason: result.reason });
  if (result.kvm && passedPath !== undefined) await writeFile(passedPath, bootId).catch(ignore(ANY_ERRNO)); // it is then tested again
  return result;
}

/** Runs the boot sector until it prints its marker, exits or times out. No process is left afterwards. */
async function run(
  accelerator: "tcg" | "kvm",
  diskPath: string,
  { emulatorPath, log }: ProbeOptions,
  limitMs: number,
): Promise<{ printedMs: number | null; said: string }> {
  const args = ["-accel", accelerator, "-machine", "pc", "-m", "2", "-nodefaults", "-no-user-config", "-display", "none"];
  args.push("-serial", "stdio", "-drive", `file=${diskPath.replaceAll(",", ",,")},format=raw,if=ide`);
  // If this process is killed, coreutils' timeout still kills the guest.
  const guard = ["-s", "KILL", String(Math.ceil(limitMs / 1000) + 1), emulatorPath];
  const startedMs = performance.now();
  const seen = new AbortController();
  let printed = "";
  let printedMs: number | null = null;
  const onOutput = (part: string): void => {
    printed = (printed + part).slice(-200);
    if (printedMs !== null || !printed.includes(MARKER)) return;
    printedMs = Math.round(performance.now() - startedMs);
    seen.abort();
  };
  const ended = runProgram("timeout", [...guard, ...args], {
    privileges: PRIVILEGES.kvmProbe,
    files: { trusted: [diskPath], trustedReadOnly: [emulatorPath].filter(isAbsolute) },
    what: "QEMU",
    timeoutMs: limitMs,
    signal: seen.signal,
    onOutput,
  });
  const output = await ended.then(
    () => "QEMU exited without output",
    (thrown: unknown) => {
      const { fault, message } = asRoostError(thrown);
      const stderr = thrown instanceof ProgramError ? thrown.stderr.trim() : "";
      if (fault.kind !== "timeout") return message;
      // The warnings of a QEMU that hangs are too long for a node's state.
      if (stderr !== "") log.info("the test guest has hung", { accelerator, stderr: stderr.slice(0, 500) });
      return `no output within ${formatDuration(limitMs)}`;
    },
  );
  return { printedMs, said: output };
}
