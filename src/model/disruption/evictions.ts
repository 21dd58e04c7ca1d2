/** Where the VMs that drains shut down could start again. Each that is only planned counts on what the earlier ones leave. Pure. */
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import { checkPlacement, getSettings, findLocalDefinition } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { Reservations } from "../placement/reservations.ts";
import { checkCompanions, listDrainedCompanions } from "../placement/same-node.ts";

export class Evictions {
  readonly #view: View;
  readonly #targets: Node[];
  readonly #reserved = new Reservations();
  /** By evicted VM, whether another node takes it. */
  readonly #restarts = new Map<string, boolean>();

  /**
   * Starts with the VMs that drains have shut down, and have not started again yet.
   * @param migrations those that are planned, and that the state does not show yet
   */
  constructor(view: View, migrations: readonly { vmId: string; nodeId: string }[] = []) {
    this.#view = view;
    this.#targets = getSettings(view)["scheduler.enabled"] === "on" ? listNodes(view.nodes.values(), { state: "ready" }) : [];
    for (const { vmId, nodeId } of migrations) this.#reserved.addExpected(view, view.vms.get(vmId)!, view.nodes.get(nodeId)!);
    for (const { id, drain, restarting = [] } of listNodes(view.nodes.values(), { state: "member" }))
      for (const vm of [...(drain?.restarting ?? []), ...restarting].flatMap((vmId) => view.vms.get(vmId) ?? []))
        this.#restarts.set(vm.id, (vm.booking?.nodeId ?? id) !== id || this.findTarget(vm) !== undefined);
  }

  has({ id }: Vm): boolean {
    return this.#restarts.has(id);
  }

  /** True if another node would start the VM after a shutdown. */
  canRestart(vm: Vm): boolean {
    return this.#restarts.get(vm.id) ?? this.findTarget(vm) !== undefined;
  }

  add(vm: Vm): void {
    if (this.has(vm)) return;
    const target = this.findTarget(vm);
    this.#restarts.set(vm.id, target !== undefined);
    if (target !== undefined) this.#reserved.addExpected(this.#view, toRestarted(vm), target);
  }

  findTarget(vm: Vm): Node | undefined {
    const view = this.#view;
    const stopped = toRestarted(vm);
    if (findLocalDefinition(view, stopped) !== undefined) return undefined;
    const options = { usage: view.usage, inFlight: this.#reserved.byNode };
    const companions = listDrainedCompanions(view, vm, this.#reserved.where);
    const suits = (node: Node): boolean =>
      (checkPlacement(view, stopped, node, options) ?? checkCompanions(view, stopped, companions, node, options)) === null;
    return this.#targets.find((node) => node.id !== vm.claim?.nodeId && suits(node));
  }
}

/** The VM as the scheduler will see it after the shutdown. */
export function toRestarted(vm: Vm): Vm {
  return { ...vm, claim: null, desired: { ...vm.desired, nodeId: null } };
}
