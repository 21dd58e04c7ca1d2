/** A VM's state in the words of the page. */
import { computed } from "@preact/signals";
import type { Shape } from "./parts/basics.tsx";
import { freeOf } from "./sizes.ts";
import { nodes, type VmRow } from "./store.ts";
import { inGib, memory, room } from "./text.ts";

const LOOKS: Readonly<Record<string, readonly [Shape, string]>> = {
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

export function lookOf(vm: VmRow): { shape: Shape; word: string } {
  if (isWaiting(vm)) return { shape: "wait", word: "waits" };
  const [shape, word] = LOOKS[vm.state] ?? (["off", vm.state] as const);
  return { shape, word };
}

/** It is wanted, and no node takes it. */
export function isWaiting(vm: VmRow): boolean {
  return vm.state === "pending" || (vm.state === "recovering" && vm.pendingReasons.length > 0);
}

/** Somebody has to look at it: it waits, is broken, or nobody knows where it is. */
export function needsSomeone(vm: VmRow): boolean {
  return isWaiting(vm) || lookOf(vm).shape === "bad";
}

/** Why it waits, in one line. Each node's own reason is on the VM's page. */
export function whyWaiting(vm: VmRow): string {
  const [first, ...others] = vm.pendingReasons;
  if (first === undefined) return vm.reason || "The scheduler has not looked at it yet.";
  const codes = vm.pendingReasons.map(({ code }) => code).filter((code) => code !== "node-not-ready");
  if (codes.join() === "memory")
    return `No node${others.length === 0 ? "" : " that is ready"} has ${memory(vm.definition?.memoryMib ?? 0)} free. ${mostFree.value}`;
  return reasonsText(vm.pendingReasons);
}

export function reasonsText(reasons: VmRow["pendingReasons"]): string {
  // That a node is not ready is no news, if there is another reason.
  const others = reasons.filter(({ code }) => code !== "node-not-ready");
  return inGib(
    (others.length > 0 ? others : reasons)
      .map(({ nodes: many, detail }) => (many > 1 ? `${detail}, and ${many - 1} more alike` : detail))
      .join("; "),
  );
}

const mostFree = computed(() => {
  const [most] = nodes.value.filter(({ state }) => state === "ready").toSorted((a, b) => freeOf(b) - freeOf(a));
  return most === undefined ? "" : `${most.name} has most, ${room(freeOf(most))}.`;
});

/** The addresses that it has, the first one first. */
export function addressesOf(vm: VmRow): string[] {
  return vm.addresses.map(({ ip }) => ip);
}
