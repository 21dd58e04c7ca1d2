/** Changes of a VM that several commands make: its node becomes unreachable, or its claim ends. */
import { formatGeneration } from "../../base/units.ts";
import { assert } from "../../base/assert.ts";
import { RoostError } from "../../base/errors.ts";
import { endClaim, releaseOf, type Unclaimed } from "../../model/claim.ts";
import { protectionOf } from "../../model/new-vm.ts";
import type { Node } from "../../model/node.ts";
import { keptPoolsOf, poolsOf } from "../../model/placement/placement.ts";
import type { Proof } from "../../model/proof.ts";
import { isOwnDisk, withoutDisks } from "../../model/storage/written.ts";
import { definitionsOf, type Shape, type Vm } from "../../model/vm.ts";
import { releaseLeases } from "../leases.ts";
import { HARDENED_LEVEL } from "../levels.ts";
import { claimEnded } from "../tasks/claim-ended.ts";
import { migrationGivenUp } from "../tasks/migration.ts";
import { change } from "../tasks/queue.ts";
import { forgetVolumes, volumesPrepared } from "../tasks/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { giveUpMoves } from "./disk-move-stuck.ts";
import { rehomeDeletions } from "./volume.ts";

/** It is not known whether the VM runs. In `prolog` nothing of its generation has run yet. */
export function loseSight(tx: Transaction, vm: Vm, why: string): Vm {
  // During a hand-over the state `migrating` says more. What happened is known when one of the two nodes is back.
  const handedOver = vm.state === "migrating" && vm.migration?.phase !== "incoming";
  if (vm.state === "running" || vm.state === "paused" || vm.state === "boot" || vm.state === "shutdown" || handedOver) {
    return tx.moved(vm, "unknown", why, why);
  }
  return vm;
}

/** From now on the VM stays with its source. The target must destroy what has arrived. */
export function giveUpMigration(tx: Transaction, vm: Vm, why: string): Vm {
  const { migration } = vm;
  if (migration?.phase !== "incoming") return vm;
  tx.emit("vm.migration", vm.id, vm.definition.name, `given up${why === "" ? "" : `: ${why}`}`, migration.claim.nodeId);
  const to = tx.get("nodes", migration.claim.nodeId)?.name ?? migration.claim.nodeId;
  const reason = `not migrated to ${to}${why === "" ? "" : `: ${why}`}`;
  migrationGivenUp(tx, vm.id, reason);
  return { ...vm, reason, migration: { ...migration, phase: "aborting", why } };
}

export function withoutMigration(vm: Vm): Vm {
  const { migration: _, ...rest } = vm;
  return rest;
}

/** All except `recover` follow a report of the node with the claim. This report is the proof. */
export type Afterwards =
  /** Run the VM elsewhere, with proof that it runs nowhere: its node is gone, or what `why` says. `retryAtMs` absent: at once. */
  | { to: "recover"; proof: Proof; lastHeartbeatMs: number; leaderChanged: boolean; suspectMs: number; why?: string; retryAtMs?: number }
  /** Run it again on any node, not before `retryAtMs`. */
  | { to: "restart"; why: string; retryAtMs: number; failures: number }
  /** The same as `restart`, if it was not a failure. A failover that is under way stays one. */
  | { to: "wait"; why: string; retryAtMs: number }
  | { to: "stop"; why: string }
  | { to: "fail"; why: string };

/**
 * The VM without its claim. The user's wish comes first: a deleted VM goes to `epilog`, and one that shall be off to `stopped`, whatever `afterwards`
 * says.
 */
export function afterRelease(tx: Transaction, vm: Vm, afterwards: Afterwards): Vm {
  const after = released(tx, vm, afterwards);
  const max = tx.settings["ha.maxFailures"];
  const proof = after.failover?.proof;
  if (afterwards.to === "recover") {
    const cause = `proof: ${proof?.kind ?? ""} of ${tx.get("nodes", afterwards.proof.nodeId)?.name ?? afterwards.proof.nodeId}`;
    claimEnded(tx, after, afterwards.why ?? "its claim ended: its node is gone", cause);
  } else {
    const attempt = after.failures > 0 ? `attempt ${after.failures + 1} of ${max} after: ` : "";
    claimEnded(tx, after, afterwards.why, `${attempt}${afterwards.why}`);
  }
  return after;
}

function released(tx: Transaction, vm: Vm, afterwards: Afterwards): Vm {
  assert(vm.claim !== null, `vm ${vm.id}: no claim ends`);
  const { mayStillObey: _, pendingUnplugs: _pending, detachedDevices: _detached, renews, ...ended } = vm;
  // A node that is gone may have made disks without telling.
  if (afterwards.to === "recover") volumesPrepared(tx, vm, true);
  const unclaimed = endClaim(
    giveUpMigration(tx, ended, "the VM ended at its source"),
    afterwards.to === "recover" ? afterwards.proof : releaseOf(vm.claim),
  );
  const released =
    vm.definitionRevision === undefined && (vm.plugging === undefined || !tx.hasLevel(HARDENED_LEVEL))
      ? unclaimed
      : redefined(tx, unclaimed, { definition: vm.nextDefinition ?? vm.definition });
  if (vm.desired.deleted) return tx.moved(released, "epilog", "to be deleted");
  if (vm.desired.power === "off")
    return tx.moved({ ...released, failures: 0, retryAtMs: 0 }, "stopped", afterwards.to === "recover" ? "its node is gone" : "shut down");
  if (renews === true && afterwards.to !== "recover")
    return tx.moved({ ...released, failures: 0, retryAtMs: 0 }, "pending", "restarts with its changed definition");
  switch (afterwards.to) {
    case "recover": {
      const { proof, lastHeartbeatMs, leaderChanged, suspectMs } = afterwards;
      const failover = {
        fromNodeId: proof.nodeId,
        toNodeId: null,
        proof,
        lastHeartbeatMs,
        leaderChanged,
        suspectMs,
        proofMs: tx.atMs,
        plannedMs: null,
        startedMs: null,
        runningMs: null,
      };
      const from = tx.get("nodes", proof.nodeId)?.name ?? proof.nodeId;
      tx.emit(
        "failover.proof",
        vm.id,
        vm.definition.name,
        `${proof.kind} of ${from}, generation ${formatGeneration(vm.generation)}`,
        proof.nodeId,
      );
      const arriving = tx.get("nodes", released.migration?.claim.nodeId ?? "")?.name;
      const waits = arriving === undefined ? null : `waits for ${arriving} to show that nothing is left of what was arriving there`;
      const { why = `proof: ${proof.kind} of ${from}`, retryAtMs = 0 } = afterwards;
      return tx.moved({ ...released, failover, retryAtMs }, "recovering", why, waits ?? afterwards.why ?? null);
    }
    case "restart":
      return tx.moved(
        { ...released, retryAtMs: afterwards.retryAtMs, failures: afterwards.failures },
        "pending",
        afterwards.why,
        afterwards.why,
      );
    case "wait": {
      const recovers = vm.failover !== null && vm.failover.runningMs === null;
      const { why, retryAtMs } = afterwards;
      return tx.moved({ ...released, retryAtMs }, recovers ? "recovering" : "pending", why, why);
    }
    case "stop":
      return tx.moved({ ...released, desired: { ...vm.desired, power: "off" } }, "stopped", afterwards.why);
    case "fail":
      return tx.moved({ ...released, desired: { ...vm.desired, power: "off" } }, "failed", afterwards.why, afterwards.why);
  }
}

/** The VM with another shape. It gives back the addresses and files that it does not name any more. Its own disks go into the trash. */
export function redefined(tx: Transaction, vm: Vm, shape: Shape): Vm {
  const { nextDefinition: _, plugging: _plugging, ...rest } = vm;
  const row: Vm = { ...rest, ...shape };
  releaseLeases(tx, vm, definitionsOf(row));
  forgetVolumes(tx, vm, row);
  const own = (one: Vm): string[] => definitionsOf(one).flatMap(({ disks }) => disks.filter(isOwnDisk).map(({ target }) => target));
  const kept = withoutDisks(
    row,
    own(vm).filter((target) => !own(row).includes(target)),
  );
  return reassessHa(tx, kept);
}

/**
 * Recomputes `underHa` and the warnings from the VM's definition. A VM with a claim can gain HA, and its node then arms the claim's deadline. It
 * loses HA only when the claim ends, because a deadline is never disarmed.
 */
export function reassessHa(tx: Transaction, vm: Vm): Vm {
  const { underHa, warnings } = protectionOf(vm.definition, localPools(tx, vm));
  if (vm.claim === null) return { ...vm, warnings, underHa };
  return { ...vm, warnings, underHa: vm.underHa || (underHa && tx.hasLevel(HARDENED_LEVEL)) };
}

/** True if every file and disk of the VM lies in a shared pool. */
export function isRecoverable(tx: Transaction, vm: Pick<Vm, "definition">): boolean {
  return localPools(tx, vm).length === 0;
}

/** Names of the VM's pools that are local to a node. */
export function localPools(tx: Transaction, vm: Pick<Vm, "definition">): string[] {
  const names = keptPoolsOf(vm.definition, tx.needCluster().level);
  return names.filter((name) => tx.get("pools", tx.state.poolIdByName.get(name) ?? "")?.shared !== true);
}

/**
 * Deletes a VM without a claim: at once if it never had volumes, otherwise by the agent of a node that reaches them (`epilog` on `homeNodeId`).
 * Returns null if the row can be deleted now.
 */
export function beginCleaning(tx: Transaction, vm: Unclaimed): Vm | null {
  if (vm.homeNodeId === null) return null;
  const home = tx.get("nodes", vm.homeNodeId);
  // Its disks are gone together with their node.
  if (home?.state === "removed" && otherHome(tx, vm) === vm.homeNodeId) return null;
  const homeNodeId = home !== undefined && !isAway(home) ? vm.homeNodeId : otherHome(tx, vm);
  return tx.moved({ ...vm, homeNodeId }, "epilog", "to be deleted", homeNodeId === vm.homeNodeId ? null : vm.reason);
}

function isAway(node: Node): boolean {
  return node.state === "fenced" || node.state === "unreachable" || node.state === "removed";
}

/**
 * Some VMs, and volumes without a VM, wait for an absent node to delete them. They move to another node that reaches their pools, if there is one
 * now.
 */
export function rehomeCleaning(tx: Transaction): void {
  giveUpMoves(tx);
  rehomeDeletions(tx);
  for (const vm of tx.rows("vms", (row) => row.state === "epilog" && row.claim === null)) {
    if (vm.homeNodeId === null) continue;
    const home = tx.get("nodes", vm.homeNodeId);
    const away = home === undefined || isAway(home);
    const homeNodeId = away ? otherHome(tx, vm) : vm.homeNodeId;
    if (homeNodeId === vm.homeNodeId) continue;
    tx.putVm({ ...vm, homeNodeId });
    for (const task of tx.tasksOf(vm.id))
      for (const job of task.jobs)
        if (job.name === "unconfigure" && job.state === "sent") change(tx, task, { kind: "recalled", path: job.path });
  }
}

/** A ready node that reaches all of the VM's pools. For local volumes this is the node that has them. */
function otherHome(tx: Transaction, vm: Vm): string {
  if (vm.homeNodeId === null) throw new RoostError({ kind: "internal", reason: `vm ${vm.id} has no home to clean` });
  if (!isRecoverable(tx, vm)) return vm.homeNodeId;
  const pools = poolsOf(vm.definition).map((name) => tx.state.poolIdByName.get(name));
  const reaches = (node: Node): boolean =>
    node.info !== null && pools.every((id) => node.info?.pools.some((pool) => pool.poolId === id && pool.available));
  const candidates = tx.rows("nodes", (node) => node.state === "ready" && reaches(node));
  return candidates.toSorted((a, b) => a.peerId - b.peerId)[0]?.id ?? vm.homeNodeId;
}
