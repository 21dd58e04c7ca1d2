/** The files of upgrades, in DATA/upgrade. A release finds those of earlier ones here, and so do the package's scripts. */
import { join } from "node:path";

/** The name of an uploaded file is its SHA-256. */
export const UPLOAD_PATTERN = /^[0-9a-f]{64}$/;

export function upgradeDir(data: string): string {
  return join(data, "upgrade");
}

export function upgradeLogPath(data: string): string {
  return join(upgradeDir(data), "log");
}

/** The binary that the last upgrade has replaced. */
export function previousBinaryPath(data: string): string {
  return join(upgradeDir(data), "before");
}

/** While a release of a new level is staged: the binary that keeps running until the switch. */
export function pinnedBinaryPath(data: string): string {
  return join(upgradeDir(data), "pinned");
}

/** This path yields the binary of a running process even after its file was replaced. */
export function executablePath({ pid }: { pid: number }): string {
  return `/proc/${pid}/exe`;
}
