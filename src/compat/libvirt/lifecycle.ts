/** Starts, stops, defines and undefines domains with libvirt's meaning. None of this deletes a disk, or moves one to the trash. */
import { alreadyExists, asRoostError, precondition, RoostError } from "../../base/errors.ts";
import { followTask } from "../../cli/client/follow-task.ts";
import type { Session } from "../../cli/client/session.ts";
import { findVm, getVm } from "../../cli/commands/vm/select.ts";
import { Exit } from "../../cli/exit.ts";
import { printWarnings } from "../../cli/io.ts";
import type { Vm__Output, VmDefinition } from "../../gen/roost/v1/vm.ts";
import { constants } from "../../hypervisor/libvirt/rpc/protocol.gen.ts";
import { isOwnDiskMessage } from "../../model/volume/own-disk.ts";
import { findOnlyVdc } from "../../model/access/caller-vdc.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { readDomainXml, toDefinition } from "./domain-xml.ts";
import { findByName, isActive, isTransient, TRANSIENT_LABEL } from "./domains.ts";

export function requireActive(vm: Vm__Output): void {
  if (!isActive(vm)) throw precondition("vm-not-running", "domain is not running");
}

function requireInactive(vm: Vm__Output): void {
  if (isActive(vm)) throw precondition("vm-running", `domain ${vm.name} is already active`);
}

export async function waitForTask(session: Session, { name }: Vm__Output, id: string): Promise<void> {
  if (id === "") return;
  // libvirt does not read standard error while the connection is open.
  const lines: string[] = [];
  const quiet = { ...session, io: { ...session.io, err: (line: string) => void lines.push(line.trim()) } };
  await followTask(quiet, { id, name }, { onward: true }).catch((thrown: unknown) => {
    const reason = lines.slice(-2).map((line) => line.replace(/^(?:error|hint): /, ""));
    throw thrown instanceof Exit ? precondition("task-failed", reason.join("; ")) : thrown;
  });
}

export async function start(session: Session, vm: Vm__Output): Promise<void> {
  requireInactive(vm);
  const { task } = await session.call("VmService", "StartVm", { vm: vm.id, requestId: session.io.newId() });
  await waitForTask(session, vm, task);
}

export async function destroy(session: Session, vm: Vm__Output): Promise<void> {
  // A forced stop would also discard the saved memory of a suspended VM.
  requireActive(vm);
  const { task } = await session.call("VmService", "StopVm", { vm: vm.id, force: true, requestId: session.io.newId() });
  await waitForTask(session, vm, task);
  if (isTransient(vm)) await removeIfSafe(session, vm.id);
}

export async function undefine(session: Session, vm: Vm__Output, flags: number): Promise<void> {
  const obstacle = findRemovalObstacle(vm, flags);
  if (obstacle !== null) throw precondition("undefine-refused", `cannot undefine domain ${vm.name}: ${obstacle}`);
  if (!isActive(vm)) return await remove(session, vm);
  // A running domain keeps running, and becomes transient.
  await update(session, vm, withTransience(vm.nextDefinition ?? vm.definition!, true));
}

export function define(session: Session, xml: string): Promise<Vm__Output> {
  return saveDomain(session, xml, { starts: false });
}

export async function create(session: Session, xml: string): Promise<Vm__Output> {
  const vm = await saveDomain(session, xml, { starts: true });
  await start(session, vm).catch(async (thrown: unknown) => {
    // A domain that could not be created does not exist.
    if (isTransient(vm))
      await removeIfSafe(session, vm.id).catch((cause: unknown) => {
        const hint = `the domain is still defined (${asRoostError(cause).message}); remove it with \`virsh undefine ${vm.name}\``;
        throw new RoostError(asRoostError(thrown).fault, hint, { cause });
      });
    throw thrown;
  });
  return await getVm(session, vm.id);
}

async function saveDomain(session: Session, xml: string, { starts }: { starts: boolean }): Promise<Vm__Output> {
  const domain = readDomainXml(session, xml);
  const name = domain.name;
  const uuid = domain.uuid ?? "";
  const existing = await findByName(session, name);
  const { grants } = await session.call("UserService", "GetCaller", {});
  if (existing === null) {
    const other = uuid === "" ? null : await findVm(session, uuid);
    if (other !== null) throw precondition("vm-exists", `domain ${other.name} is already defined with UUID ${uuid}`);
    const vdc = findOnlyVdc(grants);
    const definition = withTransience({ ...(await toDefinition(session, domain, null)), smbiosUuid: uuid, vdc }, starts);
    const { vms, warnings } = await session.call("VmService", "CreateVm", {
      definitions: [definition],
      stopped: true,
      requestId: session.io.newId(),
    });
    printWarnings(session.io, warnings);
    return vms[0]!;
  }
  const present = existing.nextDefinition ?? existing.definition!;
  if (starts) requireInactive(existing);
  // With libvirt, a transient domain that has shut down would be gone by now, and its name free.
  const looksSame = uuid === "" ? starts && isTransient(existing) : uuid === present.smbiosUuid;
  // A tenant chooses the name, the labels and the SMBIOS UUID of their VM, but not its ID.
  const belongsToTenant = (present.vdc || DEFAULT_VDC) !== DEFAULT_VDC && !Object.hasOwn(grants?.vdcs ?? {}, present.vdc);
  if (uuid !== existing.id && (!looksSame || belongsToTenant))
    throw alreadyExists("domain", name, `to change it, give its UUID ${existing.id} in the XML`);
  if (starts && !isTransient(existing)) throw precondition("vm-exists", `domain ${name} is already defined`, "start it with `virsh start`");
  const definition = await toDefinition(session, domain, present);
  const dropped = present.disks.find(
    (disk) => isOwnDiskMessage(disk) && !definition.disks?.some(({ volumeId }) => volumeId === disk.volumeId),
  );
  if (dropped !== undefined) {
    const hint = "detach it first with `roost volume detach`";
    throw precondition("disk-omitted", `the XML leaves out disk ${dropped.target}, which holds data`, hint);
  }
  return await update(session, existing, withTransience(definition, starts));
}

function withTransience(definition: VmDefinition, transient: boolean): VmDefinition {
  const { [TRANSIENT_LABEL]: _before, ...labels } = definition.labels ?? {};
  return { ...definition, labels: transient ? { ...labels, [TRANSIENT_LABEL]: "true" } : labels };
}

async function update({ call, io }: Session, { id, revision }: Vm__Output, definition: VmDefinition): Promise<Vm__Output> {
  const { vm, warnings } = await call("VmService", "SetVm", { vm: id, definition, revision, requestId: io.newId() });
  printWarnings(io, warnings);
  return vm!;
}

/** Returns what would be lost with the VM although its volumes are kept, unless the flags accept that loss. */
function findRemovalObstacle({ definition, state, instance }: Vm__Output, flags: number): string | null {
  const { firmware, tpm, disks, protected: isProtected } = definition!;
  const lacks = (flag: number): boolean => (flags & flag) === 0;
  if (isProtected) return "it has deletion protection";
  if (instance !== null) return "its disk is in a cloud, and would be deleted with it";
  if (disks.some(({ save }) => save !== "")) return "a disk has `save`, which overwrites a file when the VM is deleted";
  if (state === "suspended" && lacks(constants.VIR_DOMAIN_UNDEFINE_MANAGED_SAVE))
    return "it is suspended; pass `--managed-save` to discard its memory";
  if (firmware.startsWith("uefi") && lacks(constants.VIR_DOMAIN_UNDEFINE_NVRAM))
    return "it has UEFI variables; pass `--nvram` to delete them";
  if (tpm && lacks(constants.VIR_DOMAIN_UNDEFINE_TPM))
    return "it has a TPM, which may hold disk encryption keys; pass `--tpm` to remove it";
  return null;
}

async function removeIfSafe(session: Session, id: string): Promise<void> {
  const vm = await getVm(session, id);
  if (!isActive(vm) && findRemovalObstacle(vm, 0) === null) await remove(session, vm);
}

/** The revision makes this fail if someone has started the VM meanwhile. */
async function remove(session: Session, vm: Vm__Output): Promise<void> {
  const request = { vm: vm.id, keepVolumes: true, revision: vm.revision, requestId: session.io.newId() };
  await waitForTask(session, vm, (await session.call("VmService", "DeleteVm", request)).task);
}
