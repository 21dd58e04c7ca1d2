/** roost_volume_attachment. Its id is `VOLUME_ID/VM_ID`, so that it never detaches a volume that has gone to another VM. */
import { invalid, notFound, precondition } from "../../base/errors.ts";
import type { Session } from "../../cli/client/session.ts";
import { getVm } from "../../cli/commands/vm/select.ts";
import type { Values } from "../../model/resource-fields.ts";
import { type ResourceType, waitForTasks } from "./resource-type.ts";
import { amend, declare } from "./schema.ts";
import { getVolume } from "./storage.ts";
import { toDocument } from "./values.ts";

const INPUTS = {
  ...declare("volume_id", "string", "required", "The volume to attach."),
  ...declare("vm_id", "string", "required", "The VM to attach it to."),
  ...declare("bus", "string", "optional", "One of: virtio, scsi, sata. The default is virtio."),
  ...declare("readonly", "bool", "optional", "The guest cannot write to the volume."),
};

export const VOLUME_ATTACHMENT: ResourceType = {
  name: "volume-attachment",
  description: "Attaches a volume to a VM. Destroying it detaches the volume, and keeps its data.",
  identifiedBy: "volume_id",
  attributes: {
    ...amend(INPUTS, Object.keys(INPUTS), { immutable: "always" }),
    ...declare(
      "on_destroy",
      "string",
      "local",
      "If the VM is running: `stop-vm` shuts it down first, and `hot-detach` does not. Without it, the apply fails.",
    ),
    ...declare("id", "string", "output", "The ids of the volume and the VM."),
    ...declare("target", "string", "output", "The disk's name in the VM, such as vdb."),
    ...declare("state", "string", "output", "One of: attaching, attached, resizing, detaching. A change may wait for the VM to restart."),
  },
  parse,
  read,
  async create(session, config) {
    const request = parse(config);
    const { volume, taskId } = await session.call("VolumeService", "AttachVolume", { ...request, requestId: session.io.newId() });
    const { id: vmId } = await getVm(session, volume!.vm);
    const id = `${volume!.id}/${vmId}`;
    async function finish(): Promise<void> {
      await waitForTasks(session, volume!.name, [taskId]);
      const actual = await read(session, id);
      // A volume that was attached already keeps its options.
      const other = ["bus", "readonly"].find((name) => (config[name] ?? actual[name]) !== actual[name]);
      if (other !== undefined) throw invalid(other, "differs from how the volume is attached already", "apply again to reattach it");
    }
    return { remote: { ...config, id }, finish };
  },
  async delete(session, id, prior) {
    const { volume_id: volume, vm_id: vmId } = (await read(session, id)) as { volume_id: string; vm_id: string };
    await requireUnused(session, vmId, prior["on_destroy"]);
    const { taskId } = await session.call("VolumeService", "DetachVolume", { volume, requestId: session.io.newId() });
    await waitForTasks(session, volume, [taskId]);
    // Another attachment may be stopping the VM, which then releases this volume too.
    const owner = await getVm(session, vmId);
    if (owner.desired === "off") await waitForTasks(session, owner.name, owner.tasks);
    const { name, vm } = await getVolume(session, volume);
    const hint = `unmount it in the guest or run \`roost vm restart ${vm}\`, and apply again`;
    if (vm !== "") throw precondition("volume-in-use", `VM ${vm} has not released volume ${name} yet`, hint);
  },
};

/** Terraform also destroys the attachment before it replaces the VM, and a guest lets go of a disk even while it is mounted. */
async function requireUnused(session: Session, vmId: string, onDestroy: unknown): Promise<void> {
  const { name, state } = await getVm(session, vmId);
  if (state === "stopped" || state === "failed" || onDestroy === "hot-detach") return;
  const hint = `run \`roost vm stop ${name} --wait\`, or first apply a value for on_destroy`;
  if (onDestroy !== "stop-vm") throw precondition("volume-in-use", `VM ${name} may have the volume mounted`, hint);
  const { task } = await session.call("VmService", "StopVm", { vm: vmId, requestId: session.io.newId() });
  await waitForTasks(session, name, [task]);
}

function parse(config: Values): { volume: string; vm: string } {
  if (![null, undefined, "stop-vm", "hot-detach"].some((value) => value === config["on_destroy"]))
    throw invalid("on_destroy", "expected stop-vm or hot-detach");
  const { volume_id: volume = "", vm_id: vm = "", ...options } = toDocument(INPUTS, config) as Record<string, string>;
  return { volume, vm, ...options };
}

/** @param id or, for an import, the name of the volume */
async function read(session: Session, id: string): Promise<Values> {
  const [, volumeId = id, vmId] = /^([\da-f-]{36})\/([\da-f-]{36})$/.exec(id) ?? [];
  const volume = await getVolume(session, volumeId);
  const vm = volume.vm === "" ? null : await getVm(session, vmId ?? volume.vm);
  const disk = [vm?.nextDefinition, vm?.definition].flatMap((one) => one?.disks ?? []).find((one) => one.volumeId === volume.id);
  if (vm === null || disk === undefined) throw notFound("volume attachment", id);
  const { bus, readonly, target } = disk;
  return {
    id: `${volume.id}/${vm.id}`,
    volume_id: volume.id,
    vm_id: vm.id,
    bus,
    readonly,
    target,
    state: volume.attachment,
    on_destroy: null,
  };
}
