/** The host programs that networking requires: their Debian packages, and how they are run. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Confinement } from "../base/process/jail.ts";
import type { Command, Privileges } from "../base/process/privileges.ts";
import { runProgram } from "../base/process/run.ts";

const PACKAGES: Readonly<Record<string, string>> = {
  ip: "iproute2",
  bridge: "iproute2",
  ss: "iproute2",
  nft: "nftables",
  dnsmasq: "dnsmasq-base",
};
const BIN_DIRS = ["/usr/sbin", "/usr/bin", "/sbin", "/bin", "/usr/local/sbin", "/usr/local/bin"];

export function findPackage(program: string): string | undefined {
  return PACKAGES[program];
}

export function isInstalled(program: string, exists: (path: string) => boolean = existsSync): boolean {
  return BIN_DIRS.some((dir) => exists(join(dir, program)));
}

/** Packages that this host lacks, sorted. */
export function missingPackages(exists: (path: string) => boolean = existsSync): string[] {
  const missing = Object.keys(PACKAGES).filter((program) => !isInstalled(program, exists));
  return [...new Set(missing.map((program) => PACKAGES[program] ?? ""))].toSorted();
}

const TIMEOUT_MS = 10_000;
/** A host with a thousand VMs has as many interfaces, and `ip` prints 2 KiB about each. */
const MAX_OUTPUT_BYTES = 64 * 2 ** 20;

/** Runs a program that the row allows, and returns its output. */
export type RunNetworkTool = <P extends Privileges & { network: string }>(
  confinement: Confinement<P>,
  command: Command<P>,
  input?: string,
) => Promise<string>;

/**
 * @param what the activity that errors name: `configuring networks`
 * @param enter a command prefix that enters a network namespace
 */
export function createNetworkRunner(what: string, enter: readonly string[]): RunNetworkTool {
  return async (confinement, [program, ...args], input) => {
    const packageName = findPackage(program);
    const { stdout } = await runProgram(program, args, {
      ...({ ...confinement, enter } as typeof confinement),
      what: `${what} (${program})`,
      timeoutMs: TIMEOUT_MS,
      maxBytes: MAX_OUTPUT_BYTES,
      ...(packageName !== undefined && { package: packageName }),
      ...(input !== undefined && { input }),
    });
    return stdout;
  };
}
