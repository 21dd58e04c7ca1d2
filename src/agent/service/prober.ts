/** Runs the readiness and drain checks of the service members that this node is responsible for, and reports each success. */
import type { Socket } from "node:net";
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Store } from "../../cluster/store.ts";
import type { Controller, Requeue, Run } from "../../cluster/controller.ts";
import { findPendingCheck, findProbingNodeId, type PendingCheck } from "../../model/service/status.ts";
import { listMembers } from "../../model/service/service.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { requireGuestSuccess } from "../../network/guest-request.ts";

export const GUEST_TIMEOUT_MS = 4_000;
const RETRY_MS = 1_000;

export interface ProberDeps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  connect: (vm: Vm, port: number) => Promise<Socket>;
  clock: Clock;
}

interface MemberCheck extends PendingCheck {
  vm: Vm;
}

/** Each member has one request at a time, so a guest that stalls delays no other. */
export class MemberProber implements Controller<MemberCheck> {
  readonly name = "member-prober";
  readonly duringReview = "runs";
  /** A changed role, or a gateway that has moved, can also make a check due. */
  readonly watches = ["vms", "services", "edges", "nodes"] as const;
  readonly #deps: ProberDeps;
  /** By VM id: why the last attempt failed. */
  #problems = new Map<string, string>();

  constructor(deps: ProberDeps) {
    this.#deps = deps;
  }

  /** Why the member's pending check failed last, or empty. */
  getProblem(vmId: string): string {
    return this.#problems.get(vmId) ?? "";
  }

  select(): Map<string, MemberCheck> {
    const view = this.#deps.store.view();
    const checks = new Map<string, MemberCheck>();
    for (const vm of [...view.services.values()].flatMap((service) => listMembers(view, service))) {
      const check = findPendingCheck(view, vm);
      if (check !== null && findProbingNodeId(view, vm) === this.#deps.nodeId) checks.set(vm.id, { ...check, vm });
    }
    this.#problems = new Map([...this.#problems].filter(([vmId]) => checks.has(vmId)));
    return checks;
  }

  /** A guest that is not ready is no failure of the prober. */
  async reconcile({ signal }: Run, check: MemberCheck): Promise<Requeue> {
    const problem = await this.#check(check).then(
      () => "",
      (thrown: unknown) => asRoostError(thrown).message,
    );
    if (!signal.aborted) this.#problems.set(check.vm.id, problem);
    return { afterMs: RETRY_MS };
  }

  async #check({ vm, kind, port, path }: MemberCheck): Promise<void> {
    const { nodeId, store, connect } = this.#deps;
    await requireGuestSuccess({ connect: () => connect(vm, port), path, timeoutMs: GUEST_TIMEOUT_MS }, kind === "ready" ? 399 : 200);
    await store.propose(
      { type: "member.report", vmId: vm.id, generation: vm.claim!.generation, passed: kind },
      { actor: `node:${nodeId}` },
    );
  }
}
