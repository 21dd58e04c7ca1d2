/**
 * The cloud driver for another cluster (docs/design/clouds.md). An instance is an ordinary VM there, with the id `VDC/VM_ID`. Its name is
 * derived from this cluster, the VM and the generation, so the other cluster's unique names rule out a second one.
 */
import { createHash } from "node:crypto";
import { asRoostError, denied, exhausted, invalid, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { newRequestId } from "../../base/ids.ts";
import type { Vm__Output as RemoteVm, VmDefinition } from "../../gen/roost/v1/vm.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { CloudContext, CloudDriver, Instance, InstanceRef, InstanceSpec, InstanceState } from "../driver.ts";
import { cleanText, fetchPages, LINEARIZABLE, nullIf, RemoteCluster } from "./client.ts";
import { LABELS } from "./labels.ts";
import { type Access, chooseNetwork, findTunnelEndpoints, forwardTunnelPort } from "./tunnel.ts";
import { findTenant, getTenantName, releaseTenant, separateTenant } from "./tenants.ts";

const TIMEOUT_MS = 15_000;
/** How long `list` keeps showing a terminated instance. */
const TERMINATED_LISTED_MS = 3_600_000;
/** How many instances are remembered after they have left the listing. A hostile cluster could invent new ones forever. */
const MAX_UNLISTED = 2_000;

const STATES: Readonly<Record<RemoteVm["state"], InstanceState>> = {
  pending: "pending",
  prolog: "pending",
  boot: "pending",
  recovering: "pending",
  running: "running",
  paused: "running",
  migrating: "running",
  unknown: "running",
  shutdown: "stopping",
  suspended: "stopped",
  stopped: "stopped",
  failed: "stopped",
  epilog: "terminating",
  deleted: "terminating",
};

export class RoostDriver implements CloudDriver {
  readonly #context: CloudContext;
  readonly #remote: RemoteCluster;
  /** The instances that this driver has seen. A deleted VM leaves no row in the other cluster's list, so `list` has to ask about it. */
  readonly #seen = new Map<string, InstanceRef & { terminatedAtMs?: number }>();

  constructor(context: CloudContext) {
    this.#context = context;
    this.#remote = new RemoteCluster(context.cloud, TIMEOUT_MS);
  }

  async check(): Promise<void> {
    await this.#readAccess();
  }

  async list(): Promise<Instance[]> {
    const vms = await this.#listVms();
    const inUse = new Set<string>();
    for (const { id: vmId, instance } of this.#context.listVms()) {
      if (instance.id === undefined) continue;
      inUse.add(instance.id);
      if (!this.#seen.has(instance.id)) this.#seen.set(instance.id, { vmId, generation: instance.generation });
    }
    // A clone inherits the labels, but not the name.
    const isInstance = (vm: RemoteVm): boolean => inUse.has(formatId(vm)) || this.#hasLaunchName(vm);
    const instances = await this.#toInstances(vms.filter(isInstance));
    const listed = new Set(instances.map(({ id }) => id));
    const nowMs = this.#context.clock.monotonicMs();
    const unlisted = [...this.#seen].filter(([id]) => !listed.has(id));
    for (const [id] of unlisted.splice(0, unlisted.length - MAX_UNLISTED)) this.#seen.delete(id);
    for (const [id, seen] of unlisted) {
      // Without a proof it is only missing, which must not hide the others.
      const state =
        seen.terminatedAtMs === undefined ? await this.#findFate(id, inUse.has(id)).catch(ignore("RoostError", null)) : "terminated";
      if (state === "stopped") instances.push({ ...seen, id, state, tunnelEndpoint: null });
      if (state !== "terminated") continue;
      if (nowMs - (seen.terminatedAtMs ??= nowMs) > TERMINATED_LISTED_MS) this.#seen.delete(id);
      else instances.push(toTerminated(id, seen));
    }
    return instances;
  }

  async #listVms(): Promise<RemoteVm[]> {
    const labels = [`${LABELS.cluster}=${this.#context.clusterId}`];
    const pages = await fetchPages((page) => this.#remote.call("VmService", "ListVms", { ...LINEARIZABLE, ...page, labels }));
    return pages.flatMap(({ vms }) => vms);
  }

  async #separate({ vdc }: InstanceSpec, access: Access): Promise<void> {
    await separateTenant(this.#remote, getTenantName(this.#context.clusterId, vdc), await this.#listVms(), access.vdc);
  }

  async launch(spec: InstanceSpec): Promise<Instance> {
    const access = await this.#readAccess();
    const name = getRemoteName(this.#context.clusterId, spec);
    let vm = await this.#getVm(name);
    if (vm === null) {
      // The other cluster remembers a deleted VM for as long as it stores the task that deleted it.
      const past = await this.#remote.call("VmService", "GetVmHistory", { ...LINEARIZABLE, vm: name }).catch(nullIf("not-found"));
      if (past?.deleted === true) return toTerminated(cleanText(`${access.vdc}/${past.vmId}`), spec);
      await this.#separate(spec, access);
      vm = await this.#create(name, spec, access);
    }
    const ref = this.#parseRef(vm);
    if (ref?.vmId !== spec.vmId || ref.generation !== spec.generation)
      throw invalid("name", `the other cluster already has a VM named ${name} that this cluster did not create`);
    // Another vdc may have launched an instance at the same time.
    await this.#separate(spec, access);
    await forwardTunnelPort(this.#remote, vm);
    return (await this.#toInstances([vm]))[0]!;
  }

  async start(id: string): Promise<void> {
    const vm = await this.#requireVm(id);
    if (vm.desired !== "on" || STATES[vm.state] === "stopped") await this.#remote.call("VmService", "StartVm", this.#toRequest(vm));
  }

  async stop(id: string, how: "graceful" | "force"): Promise<void> {
    const vm = await this.#requireVm(id);
    if (STATES[vm.state] === "stopped" || (vm.state === "shutdown" && how === "graceful")) return;
    // A guest that has not started yet cannot be asked.
    const force = how === "force" || vm.state === "prolog" || vm.state === "recovering";
    await this.#remote.call("VmService", "StopVm", { ...this.#toRequest(vm), force });
  }

  async reboot(id: string): Promise<void> {
    await this.#remote.call("VmService", "RestartVm", this.#toRequest(await this.#requireVm(id)));
  }

  async terminate(id: string): Promise<InstanceState> {
    const vm = await this.#findVm(id);
    if (vm === null) return "terminated";
    if (vm.desired !== "deleted")
      await this.#remote.call("VmService", "DeleteVm", { ...this.#toRequest(vm), now: true }).catch(nullIf("not-found"));
    const tenant = findTenant(vm);
    if (tenant !== undefined) await releaseTenant(this.#remote, tenant, () => this.#listVms());
    return "terminating";
  }

  async readCpuLoad(ids: readonly string[]): Promise<Map<string, number>> {
    const { vms } = await this.#remote.call("UsageService", "ListUsage", {});
    const loads = new Map(vms.map(({ vmId, cpus, usage }) => [vmId, ((usage?.cpuPercent ?? Number.NaN) / 100) * cpus]));
    const found = ids.map((id) => [id, loads.get(parseId(id).vmId) ?? Number.NaN] as const);
    return new Map(found.filter(([, load]) => Number.isFinite(load) && load >= 0));
  }

  close(): Promise<void> {
    return this.#remote.close();
  }

  /** The token decides where VMs are created: in the one vdc that it operates, or else in `default`. */
  async #readAccess(): Promise<Access> {
    const { grants, clusterId } = await this.#remote.call("UserService", "GetCaller", {});
    if (clusterId === this.#context.clusterId) throw invalid("endpoint", "expected another cluster, but this is the cluster itself");
    const role = grants?.role ?? "";
    const vdcs = Object.entries(grants?.vdcs ?? {}).flatMap(([vdc, granted]) => (isOperator(granted) ? [vdc] : []));
    const [vdc = isOperator(role) ? DEFAULT_VDC : undefined, ...others] = vdcs;
    if (vdc === undefined || others.length > 0) {
      const hint = "see `roost docs datacenters`";
      throw denied("cloud-denied", "the API token needs the operator role in exactly one vdc, or in the whole cluster", hint);
    }
    return { vdc, isAdmin: role === "admin", canSee: (name) => !["", "none"].includes(role) || Object.hasOwn(grants?.vdcs ?? {}, name) };
  }

  async #create(name: string, spec: InstanceSpec, access: Access): Promise<RemoteVm> {
    await this.#requireOffered(spec.image, access);
    const network = spec.tunnelPort === null ? null : await chooseNetwork(this.#remote, access);
    // It has no `clouds`, so the other cluster never passes it on.
    const definition: VmDefinition = {
      name,
      vdc: access.vdc,
      cpus: spec.cpus,
      memoryMib: spec.memoryMib,
      disks: [{ image: spec.image, sizeBytes: spec.diskBytes ?? 0 }],
      nics: network === null ? [] : [{ network }],
      context: { hostname: spec.name, ...spec.context },
      labels: {
        [LABELS.cluster]: this.#context.clusterId,
        [LABELS.vm]: spec.vmId,
        [LABELS.generation]: String(spec.generation),
        [LABELS.name]: spec.name,
        [LABELS.tenant]: getTenantName(this.#context.clusterId, spec.vdc),
        ...(spec.tunnelPort !== null && { [network === null ? LABELS.forwardedPort : LABELS.directPort]: String(spec.tunnelPort) }),
      },
    };
    try {
      // A full cluster would accept the VM and leave it pending, while another cloud might have capacity.
      const { vms } = await this.#remote.call("VmService", "CreateVm", { definitions: [definition], dryRun: true });
      const [reason] = vms[0]?.pendingReasons ?? [];
      if (reason !== undefined) throw exhausted("cloud-full", `no node of the other cluster can run the VM (${cleanText(reason.detail)})`);
      const created = await this.#remote.call("VmService", "CreateVm", { definitions: [definition], requestId: this.#newRequestId() });
      if (created.vms[0] === undefined) throw unavailable("cloud-invalid-response", `the other cluster did not return VM ${name}`);
      return created.vms[0];
    } catch (error) {
      // If another attempt has just created it, this one fails because of the name, or because of the capacity that the VM itself uses.
      const existing = asRoostError(error).fault.kind === "unavailable" ? null : await this.#getVm(name);
      if (existing === null) throw error;
      return existing;
    }
  }

  /**
   * The token may reach private images. An admin can map those of its own vdc. A mapping proves nothing about another's, because any tenant
   * there can take the name of a deleted image.
   */
  async #requireOffered(name: string, { vdc }: Access): Promise<void> {
    const { cloud } = this.#context;
    const found = await this.#remote.call("ImageService", "GetImage", { ...LINEARIZABLE, image: name }).catch(nullIf("not-found"));
    const owner = found?.image?.name === name ? found.image.vdc : null;
    const isMapped = Object.values(cloud.images).includes(name);
    if (owner === DEFAULT_VDC || (isMapped && owner === vdc)) return;
    if (isMapped)
      throw invalid("image", `cloud ${cloud.name} has no image named ${name} that is public or in its vdc ${vdc}`, "import it there");
    const hint = `import it there, or ask an admin to map it with \`roost cloud set ${cloud.name} --image ${name}=IMAGE\``;
    throw invalid("image", `cloud ${cloud.name} has no public image named ${name}`, hint);
  }

  async #getVm(vm: string): Promise<RemoteVm | null> {
    return (await this.#remote.call("VmService", "GetVm", { ...LINEARIZABLE, vm }).catch(nullIf("not-found")))?.vm ?? null;
  }

  /**
   * Null proves that the instance is not running: the read is linearizable, the other cluster removes a VM's row only after its claim has ended,
   * and the token could see the row if it existed.
   */
  async #findVm(id: string): Promise<RemoteVm | null> {
    const { vdc, vmId } = parseId(id);
    const vm = await this.#getVm(vmId);
    if (vm !== null && this.#parseRef(vm) === null) throw invalid("id", `VM ${id} of the other cluster does not belong to this cluster`);
    if (vm === null && !(await this.#readAccess()).canSee(vdc))
      throw denied("cloud-denied", `the API token has no role in vdc ${vdc} anymore, so the state of VM ${vmId} is unknown`);
    return vm;
  }

  /**
   * The state of an instance that is not listed, or null if it is unknown. A VM whose instance is terminated starts again with a new disk. But
   * the other cluster can bring an instance back from its trash, and forgets newer ones if its state is restored.
   */
  async #findFate(id: string, isInUse: boolean): Promise<"stopped" | "terminated" | null> {
    if ((await this.#findVm(id)) !== null) return null;
    if (!isInUse) return "terminated";
    const { vmId } = parseId(id);
    const trash = await this.#remote.call("VmService", "ListTrash", LINEARIZABLE);
    if (trash.vms.some((vm) => vm.id === vmId)) return "stopped";
    const past = await this.#remote.call("VmService", "GetVmHistory", { ...LINEARIZABLE, vm: vmId }).catch(nullIf("not-found"));
    return past?.deleted === true ? "terminated" : null;
  }

  async #requireVm(id: string): Promise<RemoteVm> {
    const vm = await this.#findVm(id);
    if (vm === null || vm.desired === "deleted")
      throw invalid("id", `VM ${id} of the other cluster has been deleted`, "look for it in the trash there");
    return vm;
  }

  /** Null unless this cluster created the VM. */
  #parseRef({ definition }: RemoteVm): InstanceRef | null {
    const labels = definition?.labels ?? {};
    const generation = Number(labels[LABELS.generation]);
    if (labels[LABELS.cluster] !== this.#context.clusterId || !Number.isSafeInteger(generation)) return null;
    return { vmId: cleanText(labels[LABELS.vm] ?? ""), generation };
  }

  #hasLaunchName(vm: RemoteVm): boolean {
    const ref = this.#parseRef(vm);
    return ref !== null && vm.definition?.name === getRemoteName(this.#context.clusterId, ref);
  }

  async #toInstances(vms: readonly RemoteVm[]): Promise<Instance[]> {
    const endpoints = await findTunnelEndpoints(this.#remote, vms);
    return vms.flatMap((vm) => {
      const ref = this.#parseRef(vm);
      if (ref === null) return [];
      const id = formatId(vm);
      // The one that was seen last is forgotten last.
      this.#seen.delete(id);
      this.#seen.set(id, { ...ref });
      return [{ ...ref, id, state: toState(vm), tunnelEndpoint: endpoints.get(vm.id) ?? null }];
    });
  }

  #toRequest({ id }: RemoteVm): { vm: string; requestId: string } {
    return { vm: id, requestId: this.#newRequestId() };
  }

  /** With an id, a request that fails over to another endpoint is executed once. */
  #newRequestId(): string {
    return newRequestId(this.#context.clock.wallMs());
  }
}

export function getRemoteName(clusterId: string, { vmId, generation }: InstanceRef): string {
  return `burst-${createHash("sha256").update(`${clusterId}/${vmId}/${generation}`).digest("hex").slice(0, 16)}`;
}

function formatId({ id, definition }: RemoteVm): string {
  return cleanText(`${definition?.vdc || DEFAULT_VDC}/${id}`);
}

function parseId(id: string): { vdc: string; vmId: string } {
  const [, vdc, vmId] = /^([a-z\d-]+)\/([\da-f-]{36})$/.exec(id) ?? [];
  if (vdc === undefined || vmId === undefined) throw invalid("id", `expected VDC/VM_ID, not ${JSON.stringify(id)}`);
  return { vdc, vmId };
}

function isOperator(role: string): boolean {
  return role === "operator" || role === "admin";
}

function toState({ state, desired }: RemoteVm): InstanceState {
  if (desired === "deleted") return "terminating";
  // A newer version may have more states.
  return Object.hasOwn(STATES, state) ? STATES[state] : "pending";
}

function toTerminated(id: string, { vmId, generation }: InstanceRef): Instance {
  return { id, vmId, generation, state: "terminated", tunnelEndpoint: null };
}
