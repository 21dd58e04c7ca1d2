/** Finds the VMs that a hypervisor has, to adopt or import them. */
import { invalid, notFound, precondition, RoostError, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { deferAsync } from "../../base/defer.ts";
import { withDefaults } from "../../base/rpc/rpc.ts";
import type { CloudInventory } from "../../cloud/driver.ts";
import { decryptCloud } from "../../cluster/secrets/resource-secrets.ts";
import type { AdoptInstancesRequest__Output, DiscoverCloudResponse__Output, InventoryVm__Output } from "../../gen/roost/v1/cloud.ts";
import type { VmDefinition__Output } from "../../gen/roost/v1/vm.ts";
import { type Cloud, indexInstanceOwners, parseInstanceUuid } from "../../model/cloud/cloud.ts";
import { toVmName } from "../../model/import/plan.ts";
import { listGuestUuids } from "../../model/import/vmware.ts";
import type { ResourceKind } from "../../model/resource.ts";
import { CLOUD } from "../../model/resources/cloud.ts";
import type { View } from "../../model/view.ts";
import { validateDefinition } from "../../model/vm/validate.ts";
import { VM_LIMITS } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import { type CallContext, timeLeftMs } from "../context.ts";
import { findResource, type Purpose } from "../lookup.ts";

export function findCloudByName(view: View, name: string, purpose: Purpose = "use"): Cloud {
  return findResource(CLOUD as unknown as ResourceKind, [...view.clouds.values()], name, purpose) as Cloud;
}

export async function useInventory<T>(
  context: CallContext,
  view: View,
  cloud: Cloud,
  use: (inventory: CloudInventory) => Promise<T>,
): Promise<T> {
  const driver = await context.subsystems.external.openCloud(decryptCloud(context.vault, view, cloud));
  await using _ = deferAsync(() => driver.close());
  if (driver.inventory === undefined)
    throw precondition("cloud-without-inventory", `cloud ${cloud.name} has the ${cloud.driver} driver, but this works only with vsphere`);
  return await withTimeout(use(driver.inventory), timeLeftMs(context), `the request to ${cloud.endpoint}`).catch((error: unknown) => {
    // As `unavailable` it would seem to be about this node, and as `denied` about the caller.
    const isMisleading = error instanceof RoostError && ["unavailable", "denied"].includes(error.fault.kind);
    throw isMisleading ? precondition("cloud-failed", error.message, error.hint) : error;
  });
}

export async function readInventory(context: CallContext, view: View, cloud: Cloud): Promise<DiscoverCloudResponse__Output> {
  const inventory = await useInventory(context, view, cloud, (one) => one.read());
  const findOwner = indexInstanceOwners(view, cloud.id);
  return { ...inventory, vms: inventory.vms.map((vm) => ({ ...vm, managedAs: findOwner(vm.instanceId)?.definition.name ?? "" })) };
}

export async function planAdoption(
  context: CallContext,
  view: View,
  request: AdoptInstancesRequest__Output,
): Promise<Command<"cloud.adopt">> {
  const cloud = findCloudByName(view, request.name);
  const found = selectVms(view, (await readInventory(context, view, cloud)).vms, request);
  const violations: Violation[] = [];
  const names = new Set(view.vmIdByName.keys());
  const vms = found.flatMap(({ name: original, cpus, memoryMib, instanceId, state }) => {
    const id = context.newId();
    const name = request.vmName || toVmName(original);
    // A deletion would destroy its disks at once, and nobody has chosen that yet.
    const input = { name, cpus, memoryMib, vdc: request.vdc, noNics: true, protected: true };
    const checked = validateDefinition(withDefaults<VmDefinition__Output>("VmDefinition", input), { vmId: id, arch: "x86_64" });
    const problems = checked.ok ? [] : checked.violations.map(({ field, message }) => `${field}: ${message}`);
    if (names.has(name)) problems.push(`the name ${name} is taken; adopt it alone, with \`--name\``);
    names.add(name);
    violations.push(...problems.map((problem) => ({ field: "vms", message: `${original}: ${problem}` })));
    return checked.ok ? { id, definition: checked.definition, instanceId, isRunning: state === "running" } : [];
  });
  throwIfInvalid(violations, "nothing was adopted");
  return { type: "cloud.adopt", cloudId: cloud.id, vms };
}

function selectVms(
  view: View,
  inventory: readonly InventoryVm__Output[],
  { name, vms, all, vmName }: AdoptInstancesRequest__Output,
): InventoryVm__Output[] {
  const hint = `list them with \`roost cloud discover ${name}\``;
  if (all === vms.length > 0) throw invalid("vms", "expected either VMs or `--all`", hint);
  if (vmName !== "" && vms.length !== 1) throw invalid("vmName", "can be used with only one VM");
  const namesByUuid = new Map([...view.vms.values()].map(({ definition }) => [definition.smbiosUuid, definition.name]));
  if (all) return inventory.filter((vm) => checkAdoptable(vm, namesByUuid) === null).slice(0, VM_LIMITS.batch);
  return vms.map((text) => {
    const [vm, ...others] = inventory.filter((one) => one.id === text || one.name === text);
    if (vm === undefined) throw notFound(`VM in cloud ${name}`, text, hint);
    if (others.length > 0) throw invalid("vms", `cloud ${name} has several VMs named ${text}`, `use an ID; ${hint}`);
    const obstacle = checkAdoptable(vm, namesByUuid);
    if (obstacle !== null) throw precondition("cannot-adopt", `cannot adopt ${vm.name}: ${obstacle}`, "nothing was adopted");
    return vm;
  });
}

function checkAdoptable(
  { state, managedAs, instanceId }: InventoryVm__Output,
  namesByUuid: ReadonlyMap<string | undefined, string>,
): string | null {
  if (managedAs !== "") return `it is already VM ${managedAs}`;
  if (state === "moved") return "it has been moved home, and must not run again";
  const [copy] = listGuestUuids(parseInstanceUuid(instanceId)).flatMap((uuid) => namesByUuid.get(uuid) ?? []);
  if (copy !== undefined) return `VM ${copy} has its SMBIOS UUID, so it has been imported, and both must not run`;
  if (state === "template") return "it is a template";
  return instanceId === "" ? "vSphere cannot read its configuration" : null;
}
