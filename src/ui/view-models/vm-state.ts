/** A VM's state in the words of the page. */
import { computed } from "@preact/signals";
import { allowedActions, type VmAction } from "../../model/vm/lifecycle.ts";
import { send } from "../client/api.ts";
import { nodes, type VmRow } from "../client/store.ts";
import type { Shape } from "../components/basics.tsx";
import { convertToGib, formatMemory, formatFree } from "../format/text.ts";
import { freeMemoryMib } from "./sizes.ts";

const BADGES: Readonly<Record<string, readonly [Shape, string]>> = {
  pending: ["wait", "waits"],
  prolog: ["go", "starts"],
  boot: ["go", "starts"],
  running: ["run", "runs"],
  paused: ["off", "paused"],
  suspended: ["off", "suspended"],
  shutdown: ["go", "stops"],
  epilog: ["go", "stops"],
  stopped: ["off", "stopped"],
  migrating: ["go", "moves"],
  recovering: ["go", "recovers"],
  failed: ["bad", "failed"],
  unknown: ["bad", "unknown"],
};

export function vmBadge(vm: VmRow): { shape: Shape; word: string } {
  if (isPending(vm)) return { shape: "wait", word: "waits" };
  const [shape, word] = BADGES[vm.state] ?? (["off", vm.state] as const);
  return { shape, word };
}

/** It is wanted, and no node takes it. */
export function isPending(vm: VmRow): boolean {
  return vm.state === "pending" || (vm.state === "recovering" && vm.pendingReasons.length > 0);
}

/** Somebody has to look at it: it waits, is broken, or nobody knows where it is. */
export function needsAttention(vm: VmRow): boolean {
  return isPending(vm) || vmBadge(vm).shape === "bad";
}

/** Why it waits, in one line. Each node's own reason is on the VM's page. */
export function pendingReason(vm: VmRow): string {
  const [first, ...others] = vm.pendingReasons;
  if (first === undefined) return vm.reason || "The scheduler has not looked at it yet.";
  const codes = vm.pendingReasons.map(({ code }) => code).filter((code) => code !== "node-not-ready");
  if (codes.join() === "memory")
    return `No node${others.length === 0 ? "" : " that is ready"} has ${formatMemory(vm.definition?.memoryMib ?? 0)} free. ${mostFree.value}`;
  return formatReasons(vm.pendingReasons);
}

export function formatReasons(reasons: VmRow["pendingReasons"]): string {
  // That a node is not ready is no news, if there is another reason.
  const others = reasons.filter(({ code }) => code !== "node-not-ready");
  return convertToGib(
    (others.length > 0 ? others : reasons)
      .map(({ nodes: many, detail }) => (many > 1 ? `${detail}, and ${many - 1} more alike` : detail))
      .join("; "),
  );
}

const mostFree = computed(() => {
  const [emptiest] = nodes.value.filter(({ state }) => state === "ready").toSorted((a, b) => freeMemoryMib(b) - freeMemoryMib(a));
  return emptiest === undefined ? "" : `${emptiest.name} has most, ${formatFree(freeMemoryMib(emptiest))}.`;
});

/** The addresses that it has, the first one first. */
export function vmAddresses(vm: VmRow): string[] {
  return vm.addresses.map(({ ip }) => ip);
}

// What can be done with a VM, as the API offers it.

export interface VmActionSpec {
  /** On the button. */
  name: string;
  /** `web1 is …`, once it has begun. */
  done: string;
  /** The action of the life cycle that has to be possible. Absent: it always is. */
  action?: VmAction;
  /** Behind `/vms/ID`. */
  path: string;
  body?: object;
}

export const VM_ACTIONS = {
  start: { name: "Start", done: "starting", action: "start", path: "/start", body: {} },
  stop: { name: "Stop", done: "stopping", action: "shutdown", path: "/shutdown", body: {} },
  restart: { name: "Restart", done: "restarting", action: "restart", path: "/restart", body: {} },
  pause: { name: "Pause", done: "paused", action: "pause", path: "/pause", body: {} },
  unpause: { name: "Continue", done: "going on", action: "unpause", path: "/unpause", body: {} },
  protect: { name: "Protect", done: "protected", path: "/protect", body: { protected: true } },
  unprotect: { name: "Unprotect", done: "unprotected", path: "/protect", body: { protected: false } },
} as const satisfies Record<string, VmActionSpec>;

/** Why a verb is not possible now; null: it is. */
export function disabledReason(vm: VmRow, verb: Partial<VmActionSpec>): string | null {
  if (verb.action === "delete" && vm.definition?.protected === true) return "it is protected";
  const legal = allowedActions(vm.state as Parameters<typeof allowedActions>[0]);
  return verb.action === undefined || legal.includes(verb.action) ? null : `it is ${vm.state}`;
}

/** @throws Refusal */
export function runVmAction(vm: VmRow, verb: VmActionSpec): Promise<unknown> {
  return send("POST", `/vms/${vm.id}${verb.path}`, verb.body);
}
