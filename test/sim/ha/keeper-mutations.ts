/** Guards of the keeper that a mutation takes away: what it is told, or what it knows, is changed before its step. */
import { deadlineMs, type KeeperInput, type KeeperState, type TrackedVm } from "../../../src/agent/keeper/machine.ts";
import type { Mutation } from "./mutations.ts";

interface Step {
  state: KeeperState;
  input: KeeperInput;
  nowMs: number;
}

export function weakenKeeper(step: Step, mutation: Mutation): Step {
  const { state, input, nowMs } = step;
  const request = input.kind === "request" && input.request.op === "ack" ? input.request : null;
  const runsOutMs = deadlineMs(state) - state.killLeadMs;
  switch (mutation) {
    case "count-from-ack":
      return request === null ? step : { ...step, state: { ...state, mints: new Map(state.mints).set(request.seq, nowMs) } };
    case "late-ack-revives":
      return request === null ? step : { ...step, nowMs: Math.min(nowMs, runsOutMs - 1) };
    case "thaw-without-claim": {
      if (request === null || request.claims === null) return step;
      const frozen = [...state.vms.values()].filter((vm) => vm.phase === "frozen");
      const others = request.claims.filter(({ vmId }) => !frozen.some((vm) => vm.vmId === vmId));
      return { ...step, input: { kind: "request", request: { ...request, claims: [...others, ...frozen] } } };
    }
    case "thaw-after-recover": {
      const vms = new Map(
        [...state.vms].map(([vmId, vm]) => [vmId, { ...vm, revision: Math.max(vm.revision, request?.claimRevision ?? 0) }]),
      );
      return { ...step, state: { ...state, vms } };
    }
    case "thaw-late": {
      if (nowMs < runsOutMs) return step;
      const spared = (vm: TrackedVm): TrackedVm => (vm.phase === "thawing" ? { ...vm, phase: "frozen" } : vm);
      return { ...step, state: { ...state, vms: new Map([...state.vms].map(([vmId, vm]) => [vmId, spared(vm)])) } };
    }
    default:
      return step;
  }
}
