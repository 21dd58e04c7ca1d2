/**
 * What vdcs may take, checked when a command is applied: two requests that race cannot exceed it together. The check looks at the rows that
 * the command changes and not at what it is called, so it holds for each new way to make a VM or disk larger.
 */
import { invalid, RoostError } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { LEVEL_5 } from "../../model/cluster/feature-level.ts";
import { USAGE_KEYS, USAGE_LABELS, UsageByVdc, type Vdc, getVdcName, type VdcUsage } from "../../model/access/vdc.ts";
import { DEFAULT_VDC, VM_LIMITS } from "../../model/vm/vm.ts";
import { COMMANDS } from "../commands.ts";
import { isNodeReport } from "../authorization.ts";
import type { Transaction } from "../transaction.ts";

/** @throws RoostError `exhausted` with what is used, asked and allowed; `invalid` for a vdc that is not there, or a disk of unknown size */
export function requireQuotas(tx: Transaction): void {
  const { type } = tx.envelope.command;
  // Agents say what is, and the leader does what was asked before: refusing that would help nobody.
  if (isNodeReport(type) || COMMANDS[type].byLeader) return;
  const { state } = tx;
  const more = new UsageByVdc();
  for (const change of tx.changes()) {
    if (change.table === "vms") {
      const before = state.vms.get(change.key) ?? null;
      const vdc = change.row === null ? DEFAULT_VDC : getVdcName(change.row.definition);
      if (vdc !== DEFAULT_VDC && before?.definition !== change.row?.definition) requireVdc(tx, vdc);
      more.replaceVm(before, change.row);
    } else if (change.table === "trash") more.replaceTrashed(state.trash.get(change.key) ?? null, change.row);
    else if (change.table === "volumes") {
      const { row } = change;
      const before = state.volumes.get(change.key) ?? null;
      if (
        before === null &&
        row !== null &&
        row.vmId !== null &&
        row.sizeBytes === null &&
        tx.get("vdcs", row.vdc)?.quota.diskBytes !== undefined
      )
        throw invalid(
          "disks",
          `${row.source} is copied, and its size is not known here: vdc ${row.vdc} has a limit for disks`,
          "say its size",
        );
      more.replaceVolume(before, row);
    }
  }
  const all = more.all();
  for (const [name, usage] of all) requireQuota(tx, tx.get("vdcs", name), usage, state.vdcUsage(name));
  requireDefinitionSpace(
    all.reduce((sum, [, { definitionBytes }]) => sum + definitionBytes, 0),
    state.definitionsBytes(),
  );
}

function requireVdc(tx: Transaction, name: string): void {
  if (tx.get("vdcs", name) === undefined) throw invalid("vdc", `no vdc is named ${JSON.stringify(name)}`, `roost vdc create ${name}`);
}

function requireQuota(tx: Transaction, vdc: Vdc | undefined, more: VdcUsage, used: VdcUsage): void {
  if (vdc === undefined) return;
  const over = USAGE_KEYS.flatMap((key) => {
    const limit = vdc.quota[key];
    if (limit === undefined || more[key] <= 0 || used[key] + more[key] <= limit) return [];
    const { name, text } = USAGE_LABELS[key];
    return [`${name}: ${text(used[key])} used, ${text(more[key])} more asked, ${text(limit)} allowed`];
  });
  if (over.length === 0) return;
  throw new RoostError(
    { kind: "exhausted", reason: `vdc ${vdc.name} has no room for this (${over.join("; ")})` },
    // Level 4 stored this hint, although the command has since been renamed.
    `delete what is not needed there (disks in the trash count until \`roost trash empty\`), or have its limits raised: roost vdc ${tx.hasLevel(LEVEL_5) ? "set" : "quota"} ${vdc.name}`,
  );
}

/** Each node keeps all of them in memory, whatever vdcs there are. */
function requireDefinitionSpace(more: number, used: number): void {
  const limit = VM_LIMITS.definitionsBytes;
  if (more <= 0 || used + more <= limit) return;
  throw new RoostError(
    {
      kind: "exhausted",
      reason: `the definitions of all VMs take ${formatBytes(used)}, and these ${formatBytes(more)} more; at most ${formatBytes(limit)} are kept`,
    },
    "delete VMs that are not needed, or give them fewer and shorter labels",
  );
}
