/** The table that compares the pool drivers. The rest of its page is written by hand. */
import { readFileSync } from "node:fs";
import type { PoolDriver } from "../../src/model/pool/driver.ts";
import { POOL_DRIVERS } from "../../src/model/pool/drivers.ts";

const COLUMNS: Record<string, (driver: PoolDriver) => string> = {
  Storage: ({ label }) => label,
  Failover: ({ isRemote, hasFiles }) => (isRemote ? "Yes" : hasFiles ? "If shared, or to a replica" : "To a replica"),
  "Live migration": ({ isRemote, hasFiles }) => (isRemote ? "Yes" : hasFiles ? "Copies the disks, unless shared" : "Copies the disks"),
  "Snapshots and clones": describeCopies,
  "Thin provisioning": ({ hasForeignVolumes, isThick }) => (hasForeignVolumes || isThick ? "Up to the SAN" : "Yes"),
  Formats: ({ hasQcow2 }) => (hasQcow2 ? "qcow2, raw" : "raw"),
};

/** Only storage that has its own snapshots does without qcow2. */
function describeCopies(driver: PoolDriver): string {
  if (driver.hasForeignVolumes) return "No";
  if ("checkBacking" in driver) return "As in its backing pool";
  return driver.hasFiles ? "Instant on XFS and btrfs" : driver.hasQcow2 ? "Full copies" : "Instant";
}

export function storagePage(): string {
  const header = ["Driver", ...Object.keys(COLUMNS)];
  const rows = Object.entries(POOL_DRIVERS).map(([kind, driver]) => [`\`${kind}\``, ...Object.values(COLUMNS).map((cell) => cell(driver))]);
  const [first, ...rest] = [header, ...rows].map((cells) => `| ${cells.join(" | ")} |\n`);
  const page = readFileSync(new URL("../../docs/explanation/storage.md", import.meta.url), "utf8");
  return page.replace(/^\| Driver \|.*\n(?:\|.*\n)*/m, [first, `${"|---".repeat(header.length)}|\n`, ...rest].join(""));
}
