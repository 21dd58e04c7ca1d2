/** VMs that should run, but have not been seen running, or have crashed. Pure. */
import { formatCount } from "../../base/text/words.ts";
import { formatMinute } from "../../base/units.ts";
import { formatText } from "../messages/format.ts";
import { isMessage, type Text } from "../messages/message.ts";
import { isResponsive } from "../node/node.ts";
import type { View } from "../view.ts";
import { isStranded } from "../vm/lifecycle.ts";
import type { HistoryEntry, Vm, VmState } from "../vm/vm.ts";
import { type Finding, findingSubject } from "./finding.ts";

const START_LIMIT_MS = 120_000;
/** About two minutes of attempts. An NFS server keeps the locks of a failed node for 90 s. */
export const MAX_BLOCKED_STARTS = 25;
const LOOP = { crashes: 3, withinMs: 3_600_000 };

const ON_THE_WAY: ReadonlySet<VmState> = new Set<VmState>(["pending", "prolog", "boot", "recovering", "unknown"]);

export function isStarting({ desired, state }: Vm): boolean {
  return desired.power === "on" && !desired.deleted && ON_THE_WAY.has(state);
}

export function vmDownFindings(view: View, nowMs: number): Finding[] {
  return [...view.vms.values()].filter(isStarting).flatMap((vm): Finding | [] => {
    const { state, pendingReasons, history, definition } = vm;
    if (hasOtherFinding(view, vm) || vm.desired.hold || pendingReasons.some(({ code }) => code === "start-order" || code === "outage"))
      return [];
    // A task that is copying its disks may take hours. If that stalls, it has a finding of its own.
    if (pendingReasons.length === 0 && vm.failures === 0 && state !== "boot") return [];
    // Every attempt resets the time in its state.
    const attempts = history.slice(history.findLastIndex((entry) => !ON_THE_WAY.has(entry.state)) + 1);
    const sinceMs = state === "boot" && vm.failures === 0 ? vm.stateSinceMs : (attempts[0]?.atMs ?? vm.stateSinceMs);
    if (nowMs - sinceMs < START_LIMIT_MS) return [];
    const reasons = pendingReasons.map(({ detail }) => formatText(detail)).join("; ");
    const why = reasons || formatText(attempts.findLast((entry) => entry.state === "pending")?.why ?? vm.reason);
    return {
      code: "vm-down",
      severity: "warning",
      where: "cluster",
      ...findingSubject("vm", definition.name),
      what: `it should have been running since ${formatMinute(sinceMs)}${why === "" ? "" : `: ${why}`}`,
      do: `see why with \`roost ${reasons === "" ? "vm tasks" : "explain"} ${definition.name}\`; if it may stay off, run \`roost vm stop ${definition.name}\``,
    };
  });
}

/** `recovery`, `vm-stranded`, `role-unplaced` or `node-down`. */
function hasOtherFinding(view: View, vm: Vm): boolean {
  const node = view.nodes.get(vm.claim?.nodeId ?? vm.homeNodeId ?? "");
  if (node !== undefined && node.state !== "removed" && !isResponsive(node)) return true;
  if (vm.state === "recovering" || vm.state === "unknown" || (vm.heldTries ?? 0) >= MAX_BLOCKED_STARTS) return true;
  return isStranded(vm) || (vm.member !== undefined && vm.pendingReasons.length > 0);
}

export function vmCrashFindings(view: View, nowMs: number): Finding[] {
  return [...view.vms.values()].flatMap(({ state, desired, history, definition: { name } }): Finding | [] => {
    const last = history.at(-1);
    if (last === undefined || desired.deleted || state === "failed") return [];
    const about = { code: "vm-crashed", where: "cluster", ...findingSubject("vm", name) } as const;
    const read = `read its console log with \`roost vm logs ${name}\``;
    if (state === "stopped") {
      const what = `${formatText(last.why)}; its restart policy leaves it off`;
      const todo = `${read}; start it with \`roost vm start ${name}\`; if it may stay off, run \`roost vm stop ${name}\``;
      return isLeftOffByCrash({ state, history }) ? { ...about, severity: "warning", what, do: todo } : [];
    }
    const crashes = listCrashes(history).filter(({ atMs }) => nowMs - atMs <= LOOP.withinMs);
    const latest = crashes.at(-1);
    if (latest === undefined || crashes.length < LOOP.crashes) return [];
    const what = `it has gone down ${formatCount(crashes.length, "time")} in the last hour; the last time: ${formatText(latest.why)}`;
    const todo = `${read}, and look for the OOM killer in its host's kernel log; if it may stay off, run \`roost vm stop ${name}\``;
    return { ...about, severity: "error", what, do: todo };
  });
}

/** True until someone starts the VM, or stops it to say that it may stay off. */
export function isLeftOffByCrash({ state, history }: Pick<Vm, "state" | "history">): boolean {
  const last = history.at(-1);
  return state === "stopped" && last !== undefined && isCrash(last.why);
}

/** Since it was last stopped. */
function listCrashes(history: readonly HistoryEntry[]): HistoryEntry[] {
  return history.slice(history.findLastIndex(({ state }) => state === "stopped") + 1).filter(({ why }) => isCrash(why));
}

function isCrash(why: Text): boolean {
  return (["ended-soon", "crashed", "destroyed", "terminated-by-host"] as const).some((code) => isMessage(why, code));
}
