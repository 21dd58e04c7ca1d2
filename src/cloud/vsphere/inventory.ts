/** Lists what a server has, and powers its VMs on and off. */
import { sleep } from "../../base/async/timeout.ts";
import { invalid, notFound, precondition, RoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { DiscoverCloudResponse__Output, InventoryVm__Output } from "../../gen/roost/v1/cloud.ts";
import { isBarred } from "./bar.ts";
import { retry } from "./retry.ts";
import type { Element, ManagedObject, Ref, SoapSession } from "./soap.ts";

const POLL_MS = 1_000;
const STOP_HINT = "shut it down from inside the guest, or force stop it";
const STATE_PATHS = ["name", "runtime.powerState", "summary.config"];

export async function readInventory(session: SoapSession): Promise<DiscoverCloudResponse__Output> {
  const [hosts, datastores, vms] = await Promise.all([
    session.list("HostSystem", ["name", "runtime.connectionState", "summary.hardware"]),
    session.list("Datastore", ["name", "summary"]),
    session.list("VirtualMachine", [...STATE_PATHS, "runtime.host", "summary.storage", "config.uuid", "config.cpuAllocation"]),
  ]);
  const hostNames = new Map(hosts.map(({ ref, properties }) => [ref.id, readName(properties)]));
  const sort = <T extends { name: string }>(rows: T[]): T[] =>
    rows.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  return {
    product: session.product,
    hosts: sort(
      hosts.map(({ properties: host }) => ({
        name: readName(host),
        state: host.text("runtime.connectionState"),
        cpus: host.number("summary.hardware", "numCpuThreads"),
        memoryBytes: host.number("summary.hardware", "memorySize"),
      })),
    ),
    datastores: sort(
      datastores.map(({ properties: datastore }) => ({
        name: readName(datastore),
        type: datastore.text("summary", "type"),
        capacityBytes: datastore.number("summary", "capacity"),
        freeBytes: datastore.number("summary", "freeSpace"),
      })),
    ),
    vms: sort(
      vms.map(({ ref, properties: vm }) => ({
        id: ref.id,
        name: readName(vm),
        state: isBarred(vm.get("config.cpuAllocation")) ? "moved" : toState(vm),
        host: hostNames.get(vm.text("runtime.host")) ?? "",
        os: vm.text("summary.config", "guestFullName"),
        cpus: vm.number("summary.config", "numCpu"),
        memoryMib: vm.number("summary.config", "memorySizeMB"),
        usedBytes: vm.number("summary.storage", "committed"),
        instanceId: formatInstanceId(ref, vm.text("config.uuid")),
        managedAs: "",
      })),
    ),
  };
}

/** A server may reuse the ID of a deleted VM, so the UUID is part of it. Empty if vSphere cannot read the VM's configuration. */
export function formatInstanceId({ id }: Ref, uuid: string): string {
  return /^[\w.:-]{1,64}$/.test(id) && /^[\da-f-]{36}$/i.test(uuid) ? `${id}/${uuid}` : "";
}

export function parseInstanceId(instanceId: string): Ref {
  return { type: "VirtualMachine", id: instanceId.split("/")[0]! };
}

/** vSphere escapes `%`, `/` and `\` in names. */
export function readName(properties: Element): string {
  return properties.text("name").replaceAll(/%(?:25|2f|5c)/gi, decodeURIComponent);
}

/** Only a VM that vSphere reports as powered off counts as stopped. */
function toState(vm: Element): InventoryVm__Output["state"] {
  const power = vm.text("runtime.powerState");
  if (power !== "poweredOff") return power === "suspended" ? "suspended" : "running";
  return vm.text("summary.config", "template") === "true" ? "template" : "stopped";
}

/** @param texts names, IDs or instance ids */
export async function findVms(session: SoapSession, texts: readonly string[]): Promise<Ref[]> {
  const all = await session.list("VirtualMachine", ["name", "config.uuid"]);
  const { name } = session.cloud;
  return texts.map((text) => {
    const isMatch = ({ ref, properties }: ManagedObject): boolean =>
      [ref.id, readName(properties), formatInstanceId(ref, properties.text("config.uuid"))].includes(text);
    const [found, ...others] = all.filter(isMatch).map(({ ref }) => ref);
    if (found === undefined) throw notFound(`VM in cloud ${name}`, text, `list its VMs with \`roost cloud discover ${name}\``);
    if (others.length === 0) return found;
    throw invalid("vm", `cloud ${name} has several VMs named ${text}`, `use an ID: ${[found, ...others].map(({ id }) => id).join(", ")}`);
  });
}

export async function readVmState(session: SoapSession, vm: Ref): Promise<{ name: string; state: InventoryVm__Output["state"] }> {
  const properties = await session.read(vm, STATE_PATHS);
  return { name: readName(properties), state: toState(properties) };
}

/** Does nothing if the VM is already in that state. */
export async function setPower(session: SoapSession, vm: Ref, power: "on" | "shutdown" | "off"): Promise<void> {
  const { name, state } = await readVmState(session, vm);
  if (power === "on") return state === "running" ? undefined : void (await session.runTask("PowerOnVM_Task", vm));
  if (state === "stopped" || state === "template") return;
  if (power === "off") return void (await session.runTask("PowerOffVM_Task", vm));
  if (state === "suspended") throw precondition("vm-suspended", `VM ${name} is suspended, so its disks are incomplete`, "resume it first");
  if ((await session.read(vm, ["guest.toolsRunningStatus"])).text("guest.toolsRunningStatus") === "guestToolsNotRunning")
    throw precondition("cannot-shut-down", `VM ${name} cannot be shut down, because VMware Tools is not running in it`, STOP_HINT);
  await session.call("ShutdownGuest", vm);
}

/** Returns once vSphere confirms that the VM is off. It never cuts the power. */
export async function shutDown(session: SoapSession, vm: Ref, timeoutMs: number): Promise<void> {
  // A guest that is already shutting down has stopped VMware Tools, so a refusal counts only if the VM keeps running.
  const refusal = await retry(session.signal, () => setPower(session, vm, "shutdown")).catch((error: unknown) => {
    if (error instanceof RoostError && error.fault.kind === "precondition") return error;
    throw error;
  });
  for (let waitedMs = 0; ; waitedMs += POLL_MS) {
    const { name, state } = await retry(session.signal, () => readVmState(session, vm));
    if (state === "stopped" || state === "template") return;
    if (waitedMs >= timeoutMs)
      throw refusal ?? precondition("shutdown-failed", `VM ${name} did not shut down within ${formatDuration(timeoutMs)}`, STOP_HINT);
    await sleep(POLL_MS, session.signal);
  }
}
