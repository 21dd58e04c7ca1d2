/** Plans the test of a backup: a temporary VM without a network, which must boot from it. */
import { invalid } from "../../base/errors.ts";
import { isPrintable } from "../../base/text/sanitize.ts";
import { BOOT_TIMEOUT_MS, MAX_PATTERN_LENGTH, TEST_PATTERN_LABEL } from "../../model/backup/boot-test.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import { adaptConfig, type ConfigRequest } from "./restore-config.ts";

interface TestRequest extends Pick<ConfigRequest, "wholeView" | "backup" | "manifest" | "vmId"> {
  /** A scheduled test has nobody to vouch for the manifest, so it uses no host files or XML that its VM does not use itself. */
  by: "admin" | "user" | "schedule";
  placement?: { pool?: string; nodeId?: string };
  timeoutMs?: number;
  /** The text to wait for. Empty or absent for that of the VM's label. */
  pattern?: string;
}

/** @throws RoostError if the configuration in the backup cannot be used */
export function planTest(view: View, request: TestRequest): Command<"restore.start"> {
  const { wholeView, backup, manifest, vmId, by, placement = {}, timeoutMs = BOOT_TIMEOUT_MS.usual } = request;
  const original = view.vms.get(backup.vmId)?.definition;
  const pattern = request.pattern || (original ?? manifest.config.definition).labels[TEST_PATTERN_LABEL];
  if (pattern !== undefined && (pattern.trim() === "" || pattern.length > MAX_PATTERN_LENGTH || !isPrintable(pattern)))
    throw invalid("pattern", `expected 1 to ${MAX_PATTERN_LENGTH} characters on one line`);
  const { content } = adaptConfig(view, {
    wholeView,
    backup,
    manifest,
    vmId,
    name: `${backup.vmName.slice(0, 50)}-test-${vmId.slice(-6)}`,
    pool: placement.pool,
    poolMap: {},
    networkMap: {},
    skipMissing: false,
    isIsolated: true,
    isTest: true,
    isAdmin: by === "admin",
    edit: (definition) => ({
      ...definition,
      description: `Temporary copy that tests backup ${backup.id}`,
      boot: by === "schedule" && definition.boot !== null ? (original?.boot ?? null) : definition.boot,
      disks: definition.disks.filter((disk) => isOwnDisk(disk) || manifest.disks.some(({ target }) => target === disk.target)),
    }),
  });
  return {
    type: "restore.start",
    backupId: backup.id,
    ...content,
    into: { kind: "test", vmId, timeoutMs, ...(pattern !== undefined && { pattern }) },
    ...placement,
    start: true,
    live: true,
  };
}
