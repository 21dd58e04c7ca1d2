/**
 * The cloud driver for ESXi and vCenter (docs/design/clouds.md). A VM is the cluster's if the state names it, or if it has the tag and the name
 * that `launch` gave it. vSphere copies the tag to clones, but not the name. An adopted VM gets no tag, so it can never be taken for a stray.
 */
import { createHash } from "node:crypto";
import { isIPv4 } from "node:net";
import { asRoostError, invalid, isRetryable, precondition, unavailable } from "../../base/errors.ts";
import { ignore, isExpected } from "../../base/failures.ts";
import { type Infer, nullable, object, text, wholeNumber } from "../../base/schema.ts";
import { checkPortGroup } from "../../model/cloud/cloud.ts";
import type { InstanceSize, VmInstance } from "../../model/vm/records.ts";
import type {
  CloudContext,
  CloudDriver,
  CloudImages,
  CloudInventory,
  CloudSnapshots,
  Instance,
  InstanceRef,
  InstanceSpec,
  InstanceState,
} from "../driver.ts";
import { renderUserData } from "../user-data.ts";
import { liftBar, readJsonOption } from "./bar.ts";
import { createVm } from "./create.ts";
import { findByName } from "./datastores.ts";
import { describeVm, listDisks } from "./hardware.ts";
import { openImages } from "./images.ts";
import { findVms, formatInstanceId, parseInstanceId, readInventory, readName, setPower } from "./inventory.ts";
import { findPortGroup, type PortGroup, requireOnlyIn } from "./port-groups.ts";
import { type Element, formatArguments, formatElement, GONE, type ManagedObject, type Ref, SoapSession } from "./soap.ts";
import { listDiskContents } from "./cold-copy.ts";

const PATHS = ["name", "config.uuid", "runtime.powerState", "runtime.connectionState", "guest.net"];
const MEMORY_STEP_MIB = 4;
const TAG_KEY = "roost.instance";
const LAUNCHED_NAME = /-[\da-f]{12}$/;

type Tag = Infer<typeof tagSchema>;
const tagSchema = object({ clusterId: text, vmId: text, generation: wholeNumber, name: text, tunnelPort: nullable(wholeNumber) });

/** The instances that the state names, by id. */
type Known = ReadonlyMap<string | undefined, VmInstance & InstanceRef>;

export class VsphereDriver implements CloudDriver {
  readonly images: CloudImages;
  readonly #context: CloudContext;
  readonly #closed = new AbortController();
  readonly #session: SoapSession;
  /** By instance id. A tag never changes, and reading those of all VMs would take megabytes. */
  readonly #tags = new Map<string, Tag>();

  constructor(context: CloudContext) {
    this.#context = context;
    this.#session = new SoapSession(context.cloud, this.#closed.signal);
    this.images = openImages(this.#session, context.clusterId);
  }

  readonly inventory: CloudInventory = {
    read: () => readInventory(this.#session),
    describeVms: async (texts) => {
      const described = [];
      for (const vm of await findVms(this.#session, texts)) described.push(await describeVm(this.#session, vm));
      return described;
    },
  };

  readonly snapshots: CloudSnapshots = {
    create: async (id, key, name) => {
      const { vm, snapshot } = await this.#findSnapshot(id, key);
      if (snapshot !== undefined) return;
      requireNoIndependentDisk((await this.#session.read(vm, ["config"])).get("config"));
      const args = formatArguments({ name, description: describeSnapshot(key), memory: false, quiesce: false });
      await this.#session.runTask("CreateSnapshot_Task", vm, args);
    },
    readContentId: async (id) => {
      const vm = await this.#requireOwn(id);
      const contents = listDiskContents((await this.#session.read(vm, ["config"])).get("config"));
      return createHash("sha256").update(JSON.stringify(contents)).digest("hex").slice(0, 16);
    },
    revert: async (id, key) => {
      const { snapshot } = await this.#findSnapshot(id, key);
      if (snapshot === undefined)
        throw precondition("snapshot-disk-lost", "the snapshot has been deleted in vSphere, or its description has changed");
      await this.#session.runTask("RevertToSnapshot_Task", snapshot, formatArguments({ suppressPowerOn: true }));
    },
    delete: async (id, key) => {
      const { snapshot } = await this.#findSnapshot(id, key);
      if (snapshot !== undefined) await this.#session.runTask("RemoveSnapshot_Task", snapshot, formatArguments({ removeChildren: false }));
    },
  };

  async check(): Promise<void> {
    await this.#session.logIn();
    for (const option of ["host", "datastore"] as const) {
      const name = this.#context.cloud.options?.[option];
      if (name !== undefined) await findByName(this.#session, option, name, { listsOthers: true });
    }
    for (const name of new Set(Object.values(this.#context.cloud.networks ?? {})))
      await findPortGroup(this.#session, name, { listsOthers: true });
  }

  async list(): Promise<Instance[]> {
    const known = this.#listKnown();
    const instances: Instance[] = [];
    for (const vm of await this.#session.list("VirtualMachine", PATHS))
      instances.push(...(await this.#identify(vm, known).catch(ignore(GONE, []))));
    return instances;
  }

  /** It never starts the VM. So a request that arrives after the termination leaves a stray that has not run. */
  async launch(spec: InstanceSpec): Promise<Instance> {
    const { cloud } = this.#context;
    const refusal = checkPortGroup(cloud, spec.vdc);
    if (refusal !== null) throw invalid("networks", refusal);
    const portGroup = await findPortGroup(this.#session, cloud.networks![spec.vdc]!);
    const existing = (await this.list()).find((one) => one.vmId === spec.vmId && one.generation === spec.generation);
    const instance = existing ?? (await this.#create(spec, portGroup));
    await requireOnlyIn(this.#session, parseInstanceId(instance.id), portGroup);
    return instance;
  }

  async #create(spec: InstanceSpec, portGroup: PortGroup): Promise<Instance> {
    const { clusterId } = this.#context;
    const { vmId, generation, tunnelPort, image } = spec;
    const name = `${spec.name}-${createHash("sha256").update(`${clusterId}/${vmId}/${generation}`).digest("hex").slice(0, 12)}`;
    const metadata = JSON.stringify({ "instance-id": `${vmId}-${generation}`, "local-hostname": spec.context.hostname ?? spec.name });
    const extraConfig = {
      [TAG_KEY]: JSON.stringify({ clusterId, vmId, generation, name, tunnelPort } satisfies Tag),
      // For cloud-init's VMware datasource.
      "guestinfo.metadata": Buffer.from(metadata).toString("base64"),
      "guestinfo.metadata.encoding": "base64",
      "guestinfo.userdata": Buffer.from(renderUserData(spec)).toString("base64"),
      "guestinfo.userdata.encoding": "base64",
    };
    const vm = await createVm(this.#session, { name, image, portGroup, extraConfig }).catch((thrown: unknown) => {
      const error = asRoostError(thrown);
      // The caller learns from the kind of error that no instance exists.
      throw isRetryable(error.fault) || isExpected(error, ["exhausted", "invalid"]) ? error : invalid("image", error.message, error.hint);
    });
    const [instance] = await this.#identify({ ref: vm, properties: await this.#session.read(vm, PATHS) }, new Map());
    if (instance === undefined) throw unavailable("cloud-not-ready", `VM ${name} is not listed yet`);
    return instance;
  }

  async prepareStart(id: string, claim: InstanceRef, { cpus, memoryMib, diskBytes }: Partial<InstanceSize>): Promise<void> {
    const vm = await this.#requireOwn(id);
    const config = (await this.#session.read(vm, ["config"])).get("config");
    await liftBar(this.#session, vm, config, claim);
    const fitsSockets = cpus === undefined || cpus % (config.number("hardware", "numCoresPerSocket") || 1) === 0;
    const [disk] = listDisks(config);
    const changes = [
      formatArguments({
        numCPUs: cpus,
        numCoresPerSocket: fitsSockets ? undefined : cpus,
        memoryMB: memoryMib && Math.ceil(memoryMib / MEMORY_STEP_MIB) * MEMORY_STEP_MIB,
      }),
      disk !== undefined && (diskBytes ?? 0) > disk.sizeBytes ? formatGrowth(disk.device, diskBytes!) : "",
    ];
    if (changes.join("") !== "") await this.#session.runTask("ReconfigVM_Task", vm, formatElement("spec", changes));
  }

  async start(id: string): Promise<void> {
    await setPower(this.#session, await this.#requireOwn(id), "on");
  }

  async stop(id: string, how: "graceful" | "force"): Promise<void> {
    await setPower(this.#session, await this.#requireOwn(id), how === "force" ? "off" : "shutdown");
  }

  async reboot(id: string): Promise<void> {
    await this.#session.call("RebootGuest", await this.#requireOwn(id));
  }

  /** vSphere keeps no record of a deleted VM. It distinguishes one that it does not have from one that the user may not see. */
  async terminate(id: string): Promise<InstanceState> {
    const vm = await this.#requireOwn(id).catch(ignore(GONE));
    if (vm === undefined) return "terminated";
    await setPower(this.#session, vm, "off");
    await this.#session.runTask("Destroy_Task", vm);
    this.#tags.delete(id);
    return "terminated";
  }

  close(): Promise<void> {
    this.#closed.abort(unavailable("session-closed", "the connection to the cloud was closed"));
    return this.#session.logOut();
  }

  #listKnown(): Known {
    return new Map(this.#context.listVms().map(({ id: vmId, instance }) => [instance.id, { ...instance, vmId }]));
  }

  /** Empty unless the VM is the cluster's. */
  async #identify({ ref, properties }: ManagedObject, known: Known): Promise<Instance[]> {
    const id = formatInstanceId(ref, properties.text("config.uuid"));
    const name = readName(properties);
    const row = known.get(id);
    const mayHaveTag = id !== "" && (row === undefined ? LAUNCHED_NAME.test(name) : row.isAdopted !== true);
    if (mayHaveTag && !this.#tags.has(id)) {
      const options = (await this.#session.read(ref, ["config.extraConfig"])).get("config.extraConfig").list("OptionValue");
      const found = readJsonOption(options, TAG_KEY, tagSchema);
      // A clone that is still being created may get its tag later.
      if (found !== null) this.#tags.set(id, found);
    }
    const tag = this.#tags.get(id);
    const owner = row ?? (tag?.clusterId === this.#context.clusterId && tag.name === name ? tag : undefined);
    if (owner === undefined) return [];
    const state = toInstanceState(properties);
    const ip = findAddress(properties);
    const tunnelEndpoint = state === "running" && ip !== undefined && tag?.tunnelPort ? `${ip}:${tag.tunnelPort}` : null;
    return [{ id, vmId: owner.vmId, generation: owner.generation, state, tunnelEndpoint }];
  }

  async #requireOwn(id: string): Promise<Ref> {
    const ref = parseInstanceId(id);
    const properties = await this.#session.read(ref, PATHS);
    const found = formatInstanceId(ref, properties.text("config.uuid"));
    if (found === "") throw precondition("vsphere-failed", `vSphere cannot read the configuration of VM ${ref.id}`);
    // Its UUID may also have been changed, so this is no proof that the instance is gone.
    if (found !== id) throw precondition("instance-changed", `VM ${ref.id} in vSphere has another UUID now, so it may be another VM`);
    if ((await this.#identify({ ref, properties }, this.#listKnown())).length === 0)
      throw invalid("id", `VM ${ref.id} does not belong to this cluster`);
    return ref;
  }

  async #findSnapshot(id: string, key: string): Promise<{ vm: Ref; snapshot: Ref | undefined }> {
    const vm = await this.#requireOwn(id);
    const nodes = (await this.#session.read(vm, ["snapshot"])).get("snapshot").list("rootSnapshotList");
    // The list grows during this loop, and the loop visits the new elements too.
    for (const node of nodes) nodes.push(...node.list("childSnapshotList"));
    return { vm, snapshot: nodes.find((node) => node.text("description").includes(describeSnapshot(key)))?.get("snapshot").ref };
  }
}

/** vCenter keeps reporting the last power state of a VM whose host it has lost, so that proves nothing. A suspended VM resumes when it is started. */
function toInstanceState(properties: Element): InstanceState {
  if (properties.text("runtime.connectionState") !== "connected") return "pending";
  const states: Record<string, InstanceState> = { poweredOn: "running", poweredOff: "stopped", suspended: "stopped" };
  return states[properties.text("runtime.powerState")] ?? "pending";
}

/** The guest's primary address may be that of a bridge, or of the tunnel itself. Only its virtual NICs have a device key. */
function findAddress(properties: Element): string | undefined {
  const nics = properties
    .get("guest.net")
    .list("GuestNicInfo")
    .filter((nic) => nic.number("deviceConfigId") > 0);
  return nics.flatMap((nic) => nic.list("ipAddress").map((ip) => ip.text())).find((ip) => isIPv4(ip) && !ip.startsWith("169.254."));
}

/** vSphere leaves such a disk out without a word, and a rollback would mix two points in time. A non-persistent one keeps no changes anyway. */
function requireNoIndependentDisk(config: Element): void {
  const disk = listDisks(config).find(({ device }) => device.text("backing", "diskMode") === "independent_persistent");
  if (disk === undefined) return;
  const hint = "change its mode to dependent in vSphere, or take the snapshot there";
  throw precondition("vsphere-failed", `disk ${disk.address} is independent, so a snapshot would not include it`, hint);
}

function describeSnapshot(key: string): string {
  return `roost-snapshot-${key}`;
}

/** An edit replaces the whole device, so everything else must be sent back as it is. */
function formatGrowth(disk: Element, sizeBytes: number): string {
  const capacityInKB = Math.ceil(sizeBytes / 1_024);
  const device = disk.format("device", { capacityInKB, capacityInBytes: capacityInKB * 1_024 });
  return formatElement("deviceChange", [formatArguments({ operation: "edit" }), device]);
}
