/** The host programs that networking requires, and their Debian packages. */
import { existsSync } from "node:fs";
import { join } from "node:path";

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
