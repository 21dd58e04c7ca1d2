/** What can be done with a VM, as the API offers it. */
import { allowedActions, type VmAction } from "../model/lifecycle.ts";
import { send } from "./api.ts";
import type { VmRow } from "./store.ts";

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
