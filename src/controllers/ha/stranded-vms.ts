/**
 * Runs on each node, and decides which of its VMs it kills and releases because it has lost their storage or their network. One that cannot
 * restart elsewhere usually waits.
 */
import { listVmDataPools } from "../../model/ceph/failures.ts";
import { findLocalPool, listRequiredPools } from "../../model/placement/constraints.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import type { View } from "../../model/view.ts";
import { listClaimedVms, type Vm } from "../../model/vm/vm.ts";
import { forecastFailure } from "./forecast.ts";
import { isHaPaused } from "../../model/ha/pause.ts";
import { concernsVm, isVmDisconnected, listCutOffs } from "../../model/node/cut-off.ts";
import { hasLostStorage } from "../../model/node/lost-storage.ts";
import type { LinkLoss } from "../../model/node/node.ts";
import { EvacuationProgress } from "./evacuation-progress.ts";
import { needsRestartToLeave } from "../node/evacuation-plan.ts";

/** When the storage itself fails or returns, the nodes notice that one after the other. Meanwhile it looks as if only some had lost it. */
const LOST_POOL_MS = 30_000;
/** The only compatible target may be not ready, or lack a pool, for a moment. */
const BLOCKED_MS = 30_000;

export class StrandedVms {
  readonly #nodeId: string;
  /** By VM: since when another node has been a better place for it. */
  #sinceMs = new Map<string, number>();
  /** By VM: since when it could have left this cut-off node only by a restart. */
  #blockedSinceMs = new Map<string, number>();
  /** Aborting their migrations lets others begin, which must not count as progress for them. */
  #givenUp = new Set<string>();
  readonly #progress = new EvacuationProgress();

  constructor(nodeId: string) {
    this.#nodeId = nodeId;
  }

  /**
   * @param isCutOff from the cluster storage, whose I/O hangs instead of failing
   * @param replacedLuns the IDs of the pools whose LUN has become another volume. They do not come from the state, which needs quorum to change.
   */
  list(view: View, nowMs: number, isCutOff: boolean, replacedLuns: ReadonlySet<string> = new Set()): Set<string> {
    const isHanging = (vm: Vm): boolean =>
      isCutOff && (vm.state === "running" || vm.migration?.phase === "incoming") && listVmDataPools(view, vm).length > 0;
    const candidates = isHaPaused(view.nodes.get(this.#nodeId)) ? [] : this.#listOwnVms(view);
    const affected = candidates.filter((vm) => isHanging(vm) || this.#hasLostPool(view, vm));
    const vms = affected.length === 0 ? [] : this.#filterRecoverable(view, affected);
    this.#sinceMs = new Map(vms.map(({ id }) => [id, this.#sinceMs.get(id) ?? nowMs]));
    const due = vms.filter((vm) => isHanging(vm) || nowMs - this.#sinceMs.get(vm.id)! >= LOST_POOL_MS);
    return new Set([...due, ...this.#listDisconnected(view, nowMs), ...this.#listOnWrongLun(view, replacedLuns)].map(({ id }) => id));
  }

  #listOwnVms(view: View): Vm[] {
    return listClaimedVms(view, this.#nodeId).filter(({ claim }) => claim?.nodeId === this.#nodeId);
  }

  /** The others leave a cut-off node by live migration, and wait for their turn as long as the migrations advance. */
  #listDisconnected(view: View, nowMs: number): Vm[] {
    const node = view.nodes.get(this.#nodeId);
    if (node === undefined) return [];
    const losses = isHaPaused(node) ? [] : listCutOffs(node);
    const leaving = losses.length === 0 ? [] : this.#listOwnVms(view).filter((vm) => losses.some((loss) => concernsVm(loss, vm)));
    const isStalled = this.#progress.isStalled(view, leaving, nowMs);
    const blocked = leaving.filter((vm) => needsRestartToLeave(view, node, vm, isStalled || this.#givenUp.has(vm.id)));
    this.#blockedSinceMs = new Map(blocked.map(({ id }) => [id, this.#blockedSinceMs.get(id) ?? nowMs]));
    const isDown = (loss: LinkLoss, vm: Vm): boolean =>
      isVmDisconnected(view, node, loss, vm) || (concernsVm(loss, vm) && hasLostStorage(view, node, vm));
    const due = blocked.filter(
      (vm) =>
        nowMs - this.#blockedSinceMs.get(vm.id)! >= BLOCKED_MS && losses.some((loss) => loss.phase === "restarting" && isDown(loss, vm)),
    );
    const vms = due.length === 0 ? [] : this.#filterRecoverable(view, due);
    this.#givenUp = new Set(vms.map(({ id }) => id));
    return vms;
  }

  /** Such a guest writes to somebody else's volume, and has that volume's data in its caches. So it must end, even if it cannot restart. */
  #listOnWrongLun(view: View, poolIds: ReadonlySet<string>): Vm[] {
    const replaced = [...poolIds].flatMap((id) => view.pools.get(id)?.name ?? []);
    return replaced.flatMap((name) => listClaimedVms(view, this.#nodeId).filter((vm) => listRequiredPools(vm.definition).includes(name)));
  }

  /** A mounted pool does not count, because a release must wait for its pending writes (docs/design/never-twice.md, rule 21). */
  #hasLostPool({ nodes, pools }: View, { diskTrouble, definition }: Vm): boolean {
    // A pool is also unavailable while it is being opened, or when a tool fails. Only a failed request shows that the guest is affected.
    if (diskTrouble?.cause !== "io-error") return false;
    const lost = nodes.get(this.#nodeId)?.info?.pools.flatMap(({ poolId, available }) => (available ? [] : (pools.get(poolId) ?? [])));
    return lost?.some((pool) => getPoolDriver(pool).isRemote && listRequiredPools(definition).includes(pool.name)) === true;
  }

  #filterRecoverable(view: View, vms: readonly Vm[]): Vm[] {
    // A release is a proof, so it does not matter whether the node's claims could expire.
    const { fates } = forecastFailure(view, [this.#nodeId], { zone: null, leaderId: null, whyNoExpiry: () => null });
    const recovering = new Set(fates.flatMap(({ fate, vmId }) => (fate === "recovers" ? vmId : [])));
    return vms.filter((vm) => recovering.has(vm.id) && findLocalPool(view, vm.definition) === null);
  }
}
