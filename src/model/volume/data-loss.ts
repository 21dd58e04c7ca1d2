/**
 * The one decision about destroying data (docs/explanation/safeguards.md#data-loss). Pure.
 *
 * 1. `state/destruction.ts` derives from a command's changes what it would destroy, so no command has to remember to declare it.
 * 2. Only a VM's node knows whether QEMU holds a disk that no longer has a file. The API asks it, and `listOpenDiskLosses` turns the answer into losses.
 * 3. `requireConsent` refuses what is protected, an only copy or unknown. Its error names these losses, and has a code that is computed from their
 *    IDs. A request that repeats the code accepts exactly them.
 * 4. The command carries the accepted IDs. Each replica decides again when it applies the command, and so does the node just before it ends the
 *    QEMU. That also covers drains, services and schedules, which have nobody to ask.
 */
import { precondition, RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { hash32 } from "../placement/hash.ts";
import type { Vm } from "../vm/vm.ts";
import { describeRescue, type DetachedDisk } from "./detached-disks.ts";
import { isTpmState } from "./nvram.ts";
import { getGuest } from "../vm/guest.ts";

export interface Loss {
  /** Identifies the data, and changes when the same disk holds other data. */
  id: string;
  /** What the request does, worded to follow "would": `move disk vdb of VM web1 to the trash`. */
  action: string;
  /**
   * - `recoverable`: the data can be brought back for a while.
   * - `requested`: it is gone, and destroying it is the purpose of the request.
   * - `only-copy`: it is gone, although the request is about something else.
   * - `expiry`: a changed rule gives up recovery points that exist today. They go to the trash.
   * - `unknown`: a check has failed, so it may be an only copy.
   * - `redundancy`: nothing is gone, but the data survives fewer failures.
   * - `outage`: nothing is gone, but guests may be left without their disks, or down in vain.
   */
  kind: "recoverable" | "requested" | "only-copy" | "expiry" | "unknown" | "redundancy" | "outage";
  /** The name of the VM whose deletion protection covers it. */
  protectedBy?: string;
  /** How to keep the data. */
  rescue?: string;
}

/** The error code of a job that a node has refused, because it would destroy an only copy. */
export const DATA_LOSS = "data-loss";

/** How long a controller waits before it tries again to stop a VM that holds an only copy. */
const STOP_RETRY_MS = 60_000;
/** Errors must fit into gRPC's trailers. A dry run with the code lists all losses. */
const MAX_LISTED = 8;

export function needsConsent({ kind }: Loss): boolean {
  return kind !== "recoverable" && kind !== "requested";
}

/** Stands for exactly these losses. It guards against mistakes, not attackers: anyone who may send the request is shown the code. */
export function computeConsentCode(losses: readonly Loss[]): string {
  const ids = new Set(losses.filter(needsConsent).map(({ id }) => id));
  return hash32([...ids].toSorted().join("\n"))
    .toString(16)
    .padStart(8, "0");
}

/**
 * @param acceptedIds the losses that the user has accepted
 * @throws RoostError `precondition`, with `acceptLoss` unless something is protected
 */
export function requireConsent(losses: readonly Loss[], acceptedIds: readonly string[]): void {
  const name = losses.find(({ protectedBy }) => protectedBy !== undefined)?.protectedBy;
  if (name !== undefined) {
    const actions = formatActions(losses.filter(({ protectedBy }) => protectedBy === name));
    const hint = `nothing was changed; turn off deletion protection with \`roost vm unprotect ${name}\``;
    throw precondition("deletion-protected", `VM ${name} has deletion protection, and this would ${actions}`, hint);
  }
  const risky = losses.filter(needsConsent);
  const accepted = new Set(acceptedIds);
  if (risky.every(({ id }) => accepted.has(id))) return;
  const acceptLoss = computeConsentCode(risky);
  const rescue = risky.find((loss) => loss.rescue !== undefined)?.rescue;
  throw new RoostError({ kind: "precondition", code: "data-loss", reason: `this would ${formatActions(risky)}`, acceptLoss }, rescue);
}

function formatActions(losses: readonly Loss[]): string {
  return formatList(
    losses.map(({ action }) => action),
    MAX_LISTED,
  );
}

/** Such as `disk vda of VM web1`. */
export function describeDisk({ definition }: Pick<Vm, "definition">, target: string): string {
  return `${isTpmState({ target }) ? "the TPM state" : `disk ${target}`} of VM ${definition.name}`;
}

/** A running VM whose QEMU is about to close its files. */
export interface Closing {
  vm: Vm;
  /** False for the disks that stay open, or that are copied out of QEMU first. */
  closes: (target: string) => boolean;
}

/** @param found the node's answer, or why there is none */
export function listOpenDiskLosses({ vm, closes }: Closing, found: readonly DetachedDisk[] | { problem: string }): Loss[] {
  const { name } = vm.definition;
  const prefix = `${vm.id}/${vm.claim?.generation ?? vm.generation}`;
  if ("problem" in found) {
    const action = `close the disks of VM ${name} without knowing whether QEMU holds their only copy (${found.problem})`;
    return [
      { id: `${prefix}/unknown`, kind: "unknown", action, rescue: "check the node and its pools with `roost doctor`, then try again" },
    ];
  }
  const held = found.filter(({ target, isUnreadable }) => !isUnreadable && closes(target));
  return held.map(({ target, path }) => ({
    id: `${prefix}/${target}`,
    kind: "only-copy",
    action: `destroy the only current copy of ${describeDisk(vm, target)}, whose file was deleted or replaced while in use (${path})`,
    rescue: describeRescue(name, held),
  }));
}

/** True for a while after a node has refused to stop the VM, and while its data is being saved. Controllers then leave it running. */
export function isStopRefused(vm: Vm, nowMs: number): boolean {
  const { stopRefusedAtMs } = getGuest(vm);
  return stopRefusedAtMs !== undefined && (nowMs - stopRefusedAtMs < STOP_RETRY_MS || vm.diskMove !== undefined);
}
