/** A VM that should run gives up neither the hardware that has worked nor its place. */
import { getNodeLimits } from "../../src/model/placement/capacity.ts";
import { getSettings } from "../../src/model/placement/constraints.ts";
import type { View } from "../../src/model/view.ts";
import { getVmSize, type Vm } from "../../src/model/vm/vm.ts";
import type { Picker } from "./picker.ts";
import { WAIT } from "./script.ts";
import type { Accepted, Watcher } from "./state.ts";
import { REFUSED_CPUS } from "./platform/qemu.ts";
import { HOME } from "./testbed.ts";
import type { Command } from "../../src/state/commands.ts";

type Fail = (violation: string) => void;

function listChangedVms({ changes }: Accepted): Vm[] {
  return changes.flatMap(({ table, row }) => (table === "vms" && row !== null && row.instance === undefined ? row : []));
}

/** The VMs' rows go back, or catch up with their records, so the next start is a new one. */
function isRewind({ type }: Command): boolean {
  return type === "cluster.recover" || type === "recovery.finish";
}

function isDueToReturn({ nodes, cluster }: View, { id, desired }: Vm): boolean {
  const evicted = [...nodes.values()].flatMap(({ restarting = [], drain }) => [...restarting, ...(drain?.restarting ?? [])]);
  return !desired.deleted && (desired.power === "on" || [...evicted, ...(cluster?.shutdown?.vms ?? [])].includes(id));
}

/** Only a start that a user has asked for tries hardware that has never run. */
function watchHardware(view: View, fail: Fail): Watcher {
  const describe = ({ definition: { cpus, memoryMib, firmware } }: Vm): string => `${cpus} vCPUs, ${memoryMib} MiB, ${firmware ?? "bios"}`;
  const proven = new Map<string, string>();
  return ({ command }) => {
    const isChangedWhileDown = command.type === "vm.set" && view.vms.get(command.vmId)?.claim === null;
    if (isChangedWhileDown) proven.delete(command.vmId);
    if (isRewind(command)) proven.clear();
    return (accepted) => {
      for (const vm of listChangedVms(accepted)) {
        const last = proven.get(vm.id);
        if (vm.restartsAfterStop === true || vm.reservedDefinition !== undefined || (vm.claim === null && !isDueToReturn(view, vm)))
          proven.delete(vm.id);
        else if (vm.state === "running") proven.set(vm.id, describe(vm));
        else if (vm.state === "prolog" && last !== undefined && last !== describe(vm))
          fail(`restart: ${vm.definition.name} ran with ${last}, and starts unasked with ${describe(vm)}`);
      }
    };
  };
}

/** From the end of a claim to the next one, a VM that is to run again has a booking, unless the booked node has failed. */
function watchBookings(view: View, fail: Fail): Watcher {
  const lastNodeIds = new Map<string, string>();
  return ({ command }) => {
    if (isRewind(command)) lastNodeIds.clear();
    return (accepted) => {
      for (const vm of listChangedVms(accepted)) {
        const nodeId = vm.booking?.nodeId ?? vm.claim?.nodeId;
        const last = view.nodes.get(lastNodeIds.get(vm.id) ?? "");
        const hasRun = vm.history.some(({ state }) => state === "running");
        // A replica that cannot be promoted gives its place up to other VMs.
        const isOwed = hasRun && isDueToReturn(view, vm) && view.diskReplicas.get(vm.id)?.failover?.isStuck !== true;
        if (vm.claim === null && vm.booking !== undefined && !isDueToReturn(view, vm))
          fail(`restart: ${vm.definition.name} is ${vm.state}, and keeps its booking`);
        // After a user's stop, a start is a new one, even if a restore makes both in one command.
        if (vm.booking === undefined && !isDueToReturn(view, vm)) lastNodeIds.delete(vm.id);
        else if (nodeId !== undefined) lastNodeIds.set(vm.id, nodeId);
        else if (isOwed && last !== undefined && last.state !== "removed" && last.state !== "fenced")
          fail(`restart: ${vm.definition.name} has lost its place`);
        else lastNodeIds.delete(vm.id);
      }
    };
  };
}

function sumTakenMib({ vms }: View, nodeId: string): number {
  const getMib = (vm: Vm): number =>
    Math.max(
      [vm.claim, vm.migration?.claim].some((claim) => claim?.nodeId === nodeId) ? getVmSize(vm).memoryMib : 0,
      vm.booking?.nodeId === nodeId ? vm.booking.memoryMib : 0,
    );
  return [...vms.values()].reduce((sum, vm) => sum + getMib(vm), 0);
}

/** No command takes more of a node's memory than its claims and bookings leave. */
function watchCapacity(view: View, fail: Fail): Watcher {
  return () => {
    const before = new Map([...view.nodes.keys()].map((id) => [id, sumTakenMib(view, id)]));
    return () => {
      for (const node of view.nodes.values()) {
        const takenMib = sumTakenMib(view, node.id);
        const limitMib = getNodeLimits(node, getSettings(view)).memoryMib;
        if (takenMib > Math.max(limitMib, before.get(node.id) ?? 0))
          fail(`capacity: ${node.name} has given ${takenMib} of its ${limitMib} MiB`);
      }
    };
  };
}

export const RESTART_INVARIANTS = [watchHardware, watchBookings, watchCapacity];

/** A VM restarts while its node is exactly full, while it has a change that QEMU refuses, or while a policy ties it to another. */
export function chooseRestartScene(pick: Picker): string[] {
  const { view } = pick;
  const vm = pick.vmRow(({ state, instance }) => state === "running" && instance === undefined);
  const { name, cpus } = vm.definition;
  const node = view.nodes.get(vm.claim?.nodeId ?? "");
  pick.require(node !== undefined);
  const setUp: string[] = [];
  const tearDown: string[] = [];
  if (pick.chance(60)) {
    const freeMib = getNodeLimits(node!, getSettings(view)).memoryMib - sumTakenMib(view, node!.id) - (vm.overheadMib ?? 0);
    pick.require(freeMib >= 128);
    const filler = pick.newName("filler");
    const rival = pick.newName("rival");
    const definition = { name: rival, cpus: 1, memory: "128MiB", requirements: `name == "${node!.name}"` };
    setUp.push(
      `vm create ${filler} --memory ${freeMib}M --cpus 1 --pool shared --disk 2M --node ${node!.name} ${WAIT}`,
      `write ${HOME}/${rival}.json '${JSON.stringify(definition)}'`,
      `vm create -f ${HOME}/${rival}.json`,
    );
    tearDown.push(`vm delete ${rival} ${filler} --now ${WAIT}`);
  }
  if (pick.chance(60)) {
    setUp.push(`vm set ${name} --cpus ${pick.oneOf(REFUSED_CPUS, REFUSED_CPUS, 2)}`);
    tearDown.push(`vm set ${name} --cpus ${cpus}`);
  }
  const other = [...view.vms.values()].find(({ id, state }) => id !== vm.id && state === "running");
  if (other !== undefined && pick.chance(50)) {
    const policy = pick.newName("policy");
    const place = other.claim?.nodeId === node!.id ? "same-node" : "different-nodes";
    setUp.push(`policy create ${policy} --rule must --vms ${name},${other.definition.name} --place ${place}`);
    tearDown.push(`policy delete ${policy}`);
  }
  const event = pick.oneOf(
    [`kill-qemu ${name}`, "wait 2000", `kill-qemu ${name}`],
    [`vm restart ${name} ${pick.maybe("--force")} ${WAIT}`],
    [`node drain ${node!.name} --allow-restart --accept downtime`, "wait 8000", `node undrain ${node!.name}`],
    [`power-off ${node!.name}`, "wait 30000", "repair"],
    // Before and after the stop has timed out.
    [`obey-late ${name} ${pick.oneOf("restart", "drain", "cluster-shutdown")} ${pick.oneOf(1_000, 130_000)}`],
  );
  return [...setUp, ...event, "wait 5000", ...tearDown];
}
