/** roost_vm. Its inputs are the keys of a VM definition. */
import { isDeepStrictEqual } from "node:util";
import { invalid, notFound, precondition, RoostError, throwIfInvalid } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import type { Session } from "../../cli/client/session.ts";
import { watchWithRetry } from "../../cli/client/follow-task.ts";
import { hasLastingFiles, requireGuestAwake } from "../../cli/client/last-shutdown.ts";
import { getVm } from "../../cli/commands/vm/select.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import type { Volume__Output } from "../../gen/roost/v1/volume.ts";
import type { Values } from "../../model/resource-fields.ts";
import { parseImageName } from "../../model/image/catalog.ts";
import { desiredDefinition } from "../../model/vm/definition-diff.ts";
import { type DefinitionInput, readDefinition, writeDefinition } from "../../model/vm/definition-format.ts";
import { validateBootDisk } from "../../model/vm/disk-order.ts";
import { requireValid, type Applied, type ResourceType, type Update, waitForTasks, type Written } from "./resource-type.ts";
import { amend, type Attributes, declare, deriveInputs, deriveOutputs } from "./schema.ts";
import { fromDocument, toDocument } from "./values.ts";
import { buildDefinition, hasNewOrigin, listObjects } from "./vm-update.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";

const OUTPUTS: ReadonlySet<string> = new Set(["id", "state", "node", "addresses", "restartPendingFields"]);

const ATTRIBUTES = ((): Attributes => {
  const all: Attributes = {
    ...deriveOutputs("Vm", (field) => OUTPUTS.has(field)),
    ...deriveInputs("VmDefinition", (field) => field !== "noNics"),
    ...declare("ip", "string", "output", "The first of its addresses."),
    ...declare("template", "string", "local", "The template to create the VM from. The other attributes override the template's."),
    ...declare("running", "bool", "optional", "Keep the VM running or stopped. If unset, a new VM is started and then left alone."),
    ...declare("wait_for_address", "bool", "local", "Wait until every NIC has an IPv4 address."),
    ...declare("allow_restart", "bool", "local", "Restart the VM if an update cannot be applied while it is running."),
  };
  const disk = amend(all["disks"]!.type as Attributes, ["pool", "size", "format"], { keepsDrift: true });
  // A template can supply the size.
  const sized = amend(amend(all, ["disks"], { type: disk }), ["cpus", "memory"], { role: "optional" });
  return amend(sized, ["template"], { immutable: "initial" });
})();

/**
 * By name, the IDs of the VMs that this run has destroyed. Terraform replaces a VM by destroying and then creating it, and plans no change to a
 * firewall or load balancer that lists its name.
 */
const destroyedIds = new WeakMap<Session, Map<string, string>>();

export const VM: ResourceType = {
  name: "vm",
  description: "A virtual machine.",
  attributes: ATTRIBUTES,
  parse,
  async read(session, id, applied) {
    const vm = await getVm(session, id);
    if (vm.desired === "deleted") throw notFound("vm", id);
    return toValues(vm, applied ? await listForeignTargets(session, vm, applied.config, applied) : []);
  },
  create,
  update,
  delete: destroy,
  listReplacements: (config, applied) => (hasNewOrigin(config, applied) ? ["disks"] : []),
  listStableOutputs: (planned, prior) =>
    ["nics", "running", "wait_for_address"].every((name) => isDeepStrictEqual(planned[name], prior[name])) ? ["ip", "addresses"] : [],
  checkDelete({ name, protected: isProtected }) {
    const hint = `apply \`protected = false\` first, or run \`roost vm unprotect ${String(name)}\``;
    if (isProtected === true) throw precondition("deletion-protected", `VM ${String(name)} has deletion protection`, hint);
  },
  async warnDelete(session, id) {
    const vm = await getVm(session, id).catch(ignore("not-found", null));
    return vm?.instance ? [describeCloudDeletion(vm.name, vm.instance.cloud)] : [];
  },
};

export function describeCloudDeletion(vm: string, cloud: string): string {
  return `the disk and snapshots of VM ${vm} will be deleted permanently, because cloud ${cloud} has no trash`;
}

function parse(config: Values): DefinitionInput {
  return requireValid(readDefinition(toDocument(ATTRIBUTES, { ...config, running: null })));
}

/** @param hidden the targets of disks to leave out */
function toValues(vm: Vm__Output, hidden: readonly unknown[] = []): Values {
  const document = {
    ...vm,
    ...writeDefinition(desiredDefinition(vm)),
    vdc: vm.definition?.vdc || DEFAULT_VDC,
    ip: vm.addresses[0]?.ip,
    running: vm.desired === "on",
  };
  const values = fromDocument(ATTRIBUTES, document);
  // The API returns only the source that an image stands for, but an imported VM must match a configuration with either.
  const disks = listObjects(values, "disks").map((disk) => ({ ...disk, image: parseImageName(String(disk["source"])) }));
  return { ...values, disks: disks.filter((disk: Values) => !hidden.includes(disk["target"])) };
}

/** The volumes that were attached by other means, such as a roost_volume_attachment. This resource neither shows nor detaches them. */
async function listForeignTargets(session: Session, vm: Vm__Output, config: Values, applied: Applied | null): Promise<string[]> {
  const wanted = listObjects(config, "disks");
  // After an import, the configuration describes the first disks.
  const known = [...wanted, ...(applied === null ? listObjects(toValues(vm), "disks").slice(0, wanted.length) : [])];
  known.push(...listObjects(applied?.remote, "disks"));
  const volumes = await listVolumes(session, vm, (id) => !known.some((disk) => disk["volume_id"] === id));
  return volumes.flatMap(({ standalone, target }) => (standalone ? target : []));
}

async function create(session: Session, config: Values): Promise<Written> {
  const { template, running } = config;
  const { vms, tasks, warnings } = await session.call("VmService", "CreateVm", {
    definitions: [parse(config)],
    template: typeof template === "string" ? template : "",
    stopped: running === false,
    replacedId: destroyedIds.get(session)?.get(String(config["name"])) ?? "",
    requestId: session.io.newId(),
  });
  const vm = vms[0]!;
  const remote = toValues(vm);
  // Terraform requires that a list keeps the length and the order that it has in the configuration.
  const wanted = listObjects(config, "disks");
  const disks = listObjects(remote, "disks");
  if (
    Array.isArray(config["disks"]) &&
    disks.some(({ target }, i) => wanted[i] === undefined || (wanted[i]["target"] ?? target) !== target)
  )
    throw invalid("disks", `expected the template's disks first, in this order: ${disks.map(({ target }) => target).join(", ")}`);
  const obstacles = vm.pendingReasons.map(({ detail }) => `${vm.name} cannot start now: ${detail}`);
  async function finish(): Promise<void> {
    await waitForTasks(session, vm.name, tasks);
    if (config["wait_for_address"] === true) await waitForAddresses(session, vm);
  }
  return { remote, warnings: [...warnings, ...obstacles], finish };
}

async function update(session: Session, { id, config, applied, isDryRun }: Update): Promise<Written> {
  const { call, io } = session;
  const before = await getVm(session, id);
  const foreign = await listForeignTargets(session, before, config, applied);
  const own = parse(buildDefinition(config, toValues(before), applied ?? { config: {}, remote: toValues(before, foreign) }));
  const isForeign = ({ target }: { target?: unknown }): boolean => foreign.includes(target as string);
  const taken = listObjects(config, "disks").findIndex((disk, i) => isForeign(own.disks?.[i] ?? disk));
  if (taken >= 0)
    throw invalid(
      `disks[${taken}].target`,
      "is used by a volume that was attached by other means; name it with `volume_id`, or choose another target",
    );
  const disks = [...(own.disks ?? []).filter((disk) => !isForeign(disk)), ...(desiredDefinition(before).disks ?? []).filter(isForeign)];
  const definition = { ...own, disks };
  const isRemoved = ({ target }: { target?: unknown }): boolean => !definition.disks?.some((disk) => disk.target === target);
  const volumes = desiredDefinition(before).disks?.some(isRemoved) ? await listVolumes(session, before) : [];
  // A removed disk would go to the trash. A detached one stays until someone deletes it.
  const kept = volumes.filter((volume) => isRemoved(volume) && !volume.standalone);
  if (!isDryRun) for (const volume of kept) await detach(session, volume);
  const { revision } = kept.length === 0 ? before : await getVm(session, id);
  // Unlike a manifest, Terraform knows its VM by ID.
  const moveToVdc = (definition.vdc || DEFAULT_VDC) !== (before.definition?.vdc || DEFAULT_VDC);
  const request = { vm: id, definition, revision, moveToVdc, requestId: io.newId() };
  const { vm: changed, warnings, task } = await call("VmService", "SetVm", request);
  const vm = changed ?? before;
  if (isDryRun && kept.length > 0) requireBootDiskKept(before, vm, kept);
  const wasOn = before.desired === "on";
  const isOn = typeof config["running"] === "boolean" ? config["running"] : wasOn;
  const isChanged = vm.revision !== before.revision;
  if (isOn && isChanged && vm.restartPendingFields.length > 0) {
    const when = config["allow_restart"] === true ? "will be restarted to change" : "needs a restart to change";
    warnings.push(`${vm.name} ${when} its ${vm.restartPendingFields.join(", ")}`);
  }
  const unplugged = isDryRun && wasOn ? volumes.filter(isRemoved) : [];
  warnings.push(
    ...unplugged.map(({ target }) => `${vm.name} is running, so unmount ${target} first, or the guest loses what it has not written yet`),
    ...kept.map(({ target, id: volume }) => `disk ${target} is detached from ${vm.name}, and its data stays in volume ${volume}`),
  );
  async function finish(): Promise<void> {
    await waitForTasks(session, vm.name, [task]);
    const needsRestart = isOn && config["allow_restart"] === true && (await getVm(session, id)).restartPendingFields.length > 0;
    const method = isOn === wasOn ? needsRestart && "RestartVm" : isOn ? "StartVm" : "StopVm";
    if (method !== false) await waitForTasks(session, vm.name, [(await call("VmService", method, { vm: id, requestId: io.newId() })).task]);
    if (config["wait_for_address"] === true) await waitForAddresses(session, vm);
  }
  return { remote: { ...toValues(vm, foreign), running: isOn }, warnings, finish };
}

/** The apply detaches disks before it changes the VM, and must not be refused in between. */
function requireBootDiskKept(before: Vm__Output, after: Vm__Output, detached: readonly Volume__Output[]): void {
  const present = before.nextDefinition ?? before.definition!;
  const disks = present.disks.filter((disk) => !detached.some(({ target }) => target === disk.target));
  throwIfInvalid(validateBootDisk({ ...present, disks }, after.nextDefinition ?? after.definition!));
}

/** A volume would stay attached to the VM in the trash, where neither the VM's replacement nor Terraform could use it. */
async function destroy(session: Session, id: string): Promise<void> {
  const { call, io } = session;
  const vm = await getVm(session, id);
  const standalone = (await listVolumes(session, vm)).filter((volume) => volume.standalone);
  if ((standalone.length > 0 || hasLastingFiles(vm)) && vm.desired !== "deleted" && vm.definition?.protected !== true) {
    const shutDown = async (force: boolean): Promise<string[]> => [
      (await call("VmService", "StopVm", { vm: id, force, requestId: io.newId() })).task,
    ];
    // These disks outlive the VM, so the guest gets the chance to write its caches.
    if (vm.state === "shutdown" || vm.state === "migrating") await waitForTasks(session, vm.name, vm.tasks).catch(ignore("precondition"));
    const current = await getVm(session, id);
    requireGuestAwake(current);
    if (current.state === "running") await waitForTasks(session, vm.name, await shutDown(false)).catch(ignore("precondition"));
    await waitForTasks(session, vm.name, await shutDown(true));
    // A disk that is next to the VM's firmware state cannot be detached, and waits in the trash.
    for (const volume of standalone) await detach(session, volume).catch(ignore("precondition"));
  }
  destroyedIds.getOrInsert(session, new Map()).set(vm.name, vm.id);
  const { task } = await call("VmService", "DeleteVm", { vm: id, requestId: io.newId() });
  await waitForTasks(session, vm.name, [task]);
}

/** Leaves out the volumes that have not been created yet. */
async function listVolumes({ call, consistency }: Session, vm: Vm__Output, isWanted = (_id: string) => true): Promise<Volume__Output[]> {
  const ids = (desiredDefinition(vm).disks ?? []).flatMap(({ volumeId }) => volumeId || []).filter(isWanted);
  const responses = await Promise.all(ids.map((volume) => call("VolumeService", "GetVolume", { volume, consistency })));
  return responses.flatMap(({ volume }) => (volume === null || volume.state === "planned" ? [] : volume));
}

async function detach(session: Session, { id, name }: Volume__Output): Promise<void> {
  const { taskId } = await session.call("VolumeService", "DetachVolume", { volume: id, requestId: session.io.newId() });
  await waitForTasks(session, name, [taskId]);
}

/** A virtual network assigns its addresses at once. On a LAN, they come from its DHCP server or from the guest agent. */
async function waitForAddresses(session: Session, { id, name }: Vm__Output): Promise<void> {
  const { io, waitMs } = session;
  for await (const { vm } of watchWithRetry(session, io.nowMs() + waitMs, "VmService", "WatchVm", { vm: id })) {
    if (vm?.desired !== "on") return;
    const usable = vm.addresses.filter(({ ip }) => !ip.includes(":") && !ip.startsWith("169.254."));
    if (vm.state === "running" && vm.definition?.nics.every((nic) => usable.some(({ mac }) => mac === nic.mac))) return;
  }
  throw new RoostError(
    { kind: "timeout", what: `waiting for the addresses of VM ${name}`, afterMs: waitMs },
    "check that the guest uses DHCP or runs the QEMU guest agent, or raise the provider's `timeout`",
  );
}
