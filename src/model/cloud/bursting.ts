/** Chooses a cloud for a VM that no host fits, or whose target or policy refuses all hosts. The applier decides with it, and the leader uses it to see whether that is worth a proposal. Pure. */
import { getVdcName } from "../access/vdc.ts";
import type { Micros } from "../pricing/money.ts";
import { listVmPolicies } from "../placement/policy.ts";
import type { View } from "../view.ts";
import type { PendingReason, Vm } from "../vm/vm.ts";
import type { VmInstance } from "../vm/records.ts";
import { type Cloud, CLOUD_TRAITS, findCloud, listCloudVms, sumCostPerHour } from "./cloud.ts";
import { chooseType, getOffer, isBoundToClouds, listAllowedClouds, listCloudBlockers } from "./offer.ts";
import { checkTunnel } from "../edge/cloud-gateway.ts";
import { diskVolumeId } from "../volume/volume.ts";
import { formatText } from "../messages/format.ts";
import { joinMessages, type Message, msg, quoteVerdict, type Text } from "../messages/message.ts";

/** How long a VM avoids a cloud in which it failed to start. */
export const CLOUD_BACKOFF = { minMs: 2_000, maxMs: 60_000 };

export type CloudChoice = Omit<VmInstance, "generation">;

export interface CloudVerdict {
  /** The cheapest cloud that can take the VM. */
  choice: CloudChoice | null;
  /** Why the others cannot. */
  reasons: PendingReason<Text>[];
}

/** A host that gives only these reasons is about to be usable, which is not worth paying for a cloud. */
const TRANSIENT_CODES: ReadonlySet<string> = new Set(["node-unknown", "bridge"]);

export class CloudPlacer {
  readonly #view: View;
  readonly #nowMs: number;
  /** By cloud id, with the choices that this placer has made. */
  readonly #used = new Map<string, { vms: number; cost: Micros }>();

  /** @param nowMs the leader's wall clock */
  constructor(view: View, nowMs: number) {
    this.#view = view;
    this.#nowMs = nowMs;
  }

  /** The choice counts against the cloud's caps in later calls. @param hostReasons why the hosts refused the VM */
  choose(vm: Vm, hostReasons: readonly PendingReason[]): CloudVerdict {
    const { instance, definition } = vm;
    const policies = listVmPolicies(this.#view, vm.id);
    if (instance === undefined && definition.clouds === undefined && !isBoundToClouds(definition, policies))
      return { choice: null, reasons: [] };
    const allowed = listAllowedClouds(this.#view, definition, policies);
    const obstacle = instance === undefined ? this.#checkVm(vm, hostReasons, allowed) : null;
    if (obstacle !== null) return { choice: null, reasons: [toReason(obstacle)] };
    const own = findCloud(this.#view, vm);
    const results = (own === undefined ? allowed : [own]).map((cloud) => this.#checkCloud(vm, cloud));
    const [choice = null] = results.filter((one) => "cloudId" in one).toSorted((a, b) => a.costPerHour - b.costPerHour);
    if (choice !== null) {
      const used = this.#getUsed(choice.cloudId);
      used.vms += instance === undefined ? 1 : 0;
      used.cost += choice.costPerHour;
    }
    return { choice, reasons: results.filter((one) => "code" in one).map(toReason) };
  }

  #checkVm(
    { id, definition, desired, homeNodeId, memoryImage }: Vm,
    hostReasons: readonly PendingReason[],
    allowed: readonly Cloud[],
  ): Message | null {
    const codes = hostReasons.map(({ code }) => code);
    if (desired.nodeId !== null) return msg("no-cloud-node-requested");
    // A restored disk has data before the VM has ever run.
    const hasDisk = definition.disks.some((disk) => (this.#view.volumes.get(diskVolumeId(id, disk))?.state ?? "planned") !== "planned");
    if (hasDisk || homeNodeId !== null || memoryImage !== undefined) return msg("no-cloud-data-on-hosts");
    if (codes.includes("outage") || codes.includes("start-order") || (codes.length > 0 && codes.every((code) => TRANSIENT_CODES.has(code))))
      return msg("no-cloud-hosts-starting");
    if (allowed.length === 0) return msg("no-cloud-allowed", { vdc: getVdcName(definition) });
    const blocker = listCloudBlockers(this.#view, definition)[0]?.message ?? checkTunnel(this.#view, definition);
    return blocker === null ? null : quoteVerdict("cloud-blocked", blocker);
  }

  #checkCloud({ definition, instance, cloudFailures = [] }: Vm, cloud: Cloud): CloudChoice | Message {
    const { id, name, maxVms, maxCostPerHour = Infinity } = cloud;
    // An instance that can be resized may have outgrown its type.
    const isFixed = instance !== undefined && !CLOUD_TRAITS[cloud.driver].hypervisor;
    const choice = isFixed
      ? instance
      : toChoice(cloud, instance ? chooseType(cloud, definition, instance.image) : getOffer(cloud, definition));
    if ("code" in choice) return choice;
    if (!cloud.vdcs.includes(getVdcName(definition))) return msg("cloud-not-granted", { vdc: getVdcName(definition), cloud: name });
    if (cloud.problem !== undefined) return msg("named-cloud-unavailable", { cloud: name, problem: cloud.problem });
    const used = this.#getUsed(id);
    if (instance === undefined && used.vms >= maxVms) return msg("cloud-vm-limit", { cloud: name, maxVms });
    if (used.cost + choice.costPerHour > maxCostPerHour) return msg("cloud-cost-limit", { cloud: name, maxCostPerHour });
    const failure = cloudFailures.find(({ cloudId }) => cloudId === id);
    const waitMs = (failure?.retryAtMs ?? 0) - this.#nowMs;
    // A longer wait is due to the clock of an earlier leader.
    return waitMs > 0 && waitMs <= CLOUD_BACKOFF.maxMs ? msg("cloud-backing-off", { cloud: name, why: failure?.message ?? "" }) : choice;
  }

  #getUsed(cloudId: string): { vms: number; cost: Micros } {
    let used = this.#used.get(cloudId);
    if (used === undefined) {
      const vms = listCloudVms(this.#view, cloudId);
      this.#used.set(cloudId, (used = { vms: vms.length, cost: sumCostPerHour(vms) }));
    }
    return used;
  }
}

function toChoice({ id }: Cloud, offer: ReturnType<typeof getOffer>): CloudChoice | Message {
  return offer.ok
    ? { cloudId: id, image: offer.image, type: offer.type.name, costPerHour: offer.type.costPerHour }
    : quoteVerdict("no-offer", offer.detail);
}

function toReason(detail: Message): PendingReason<Text> {
  return { code: "cloud", nodes: 0, detail };
}

/** A VM that can start only in its cloud is not waiting for a host. */
export function mergeReasons(vm: Vm, hostReasons: readonly PendingReason[], { reasons }: CloudVerdict): PendingReason<Text>[] {
  return vm.instance === undefined ? [...hostReasons.filter(({ code }) => code !== "target"), ...reasons] : reasons;
}

/** Why a VM was placed in a cloud, and not in the others. */
export function describeChoice(view: View, vm: Vm, { cloudId, type }: CloudChoice, others: readonly PendingReason<Text>[]): Message {
  const placed = msg("placed-in-cloud", { cloud: view.clouds.get(cloudId)?.name ?? "", type, why: explainLocation(view, vm) });
  return joinMessages([placed, ...others.map(({ detail }) => detail)], "; ");
}

function explainLocation(view: View, { id, instance, definition }: Vm): Message {
  if (instance !== undefined) return msg("disk-in-cloud");
  if (definition.target !== undefined) return msg("cloud-is-target");
  const policy = listVmPolicies(view, id).find((one) => isBoundToClouds(definition, [one]));
  return policy === undefined ? msg("no-host-fits") : msg("cloud-by-policy", { policy: policy.name });
}

export function explainClouds(view: View, { claim, definition, history, instance, pendingReasons }: Vm): string[] {
  const reasons = pendingReasons.flatMap(({ code, detail }) => (code === "cloud" ? formatText(detail) : []));
  if (reasons.length > 0) return reasons;
  if (instance === undefined) return definition.clouds === undefined || claim === null ? [] : ["no cloud is used, because a host fits"];
  const placed = history.find(({ state, generation }) => state === "prolog" && generation === instance.generation);
  return [formatText(placed?.why) || `its disk is in cloud ${view.clouds.get(instance.cloudId)?.name}`];
}
