/** Forms for snapshots, clones and templates. */
import type { Snapshot__Output } from "../../gen/roost/v1/snapshot.ts";
import type { ListVolumesResponse__Output } from "../../gen/roost/v1/volume.ts";
import { readAll, type Vm } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { choices, confirmForm, deleteForm, form, type Form, post } from "./form.ts";
import { IMAGE_PREFIX } from "../../model/image/catalog.ts";

const NAME_AND_DESCRIPTION = { name: { label: "Name", isNeeded: true }, description: { label: "Description (optional)" } } as const;

export function createSnapshot(vm: Vm): Form {
  return form({
    title: `Create a snapshot of ${vm.name}`,
    about: "Copies all disks at one instant, with the UEFI and TPM state and the configuration. Memory is not included.",
    verb: "Create snapshot",
    fields: NAME_AND_DESCRIPTION,
    call: (values) => post("/snapshots", { ...values, vm: vm.id }),
    command: ({ name, description }) => formatCommand(["snapshot", "create", vm.name, name], { description: description || false }),
  });
}

export async function createVolumeSnapshot(): Promise<Form> {
  const { rows } = await readAll("/volumes", (page: ListVolumesResponse__Output) => page.volumes);
  const usable = rows.filter(({ state, inPlace, file }) => state === "ready" && !inPlace && !file.startsWith(IMAGE_PREFIX));
  const options = Object.fromEntries(usable.map(({ id, name, vm }) => [id, vm === "" ? name : `${name} (${vm})`]));
  return form({
    title: "Create a volume snapshot",
    about: "Copies one volume. A VM that uses it keeps running.",
    verb: "Create snapshot",
    fields: { volume: { label: "Volume", options, isNeeded: true, isWide: true }, ...NAME_AND_DESCRIPTION },
    call: (body) => post("/snapshots", body),
    command: ({ volume, name, description }) => formatCommand(["snapshot", "create", name], { volume, description: description || false }),
  });
}

export function rollBack({ id, name, kind, source }: Snapshot__Output): Form {
  return form({
    title: `Roll ${source} back to ${name}`,
    about: `Replaces the ${kind === "vm" ? "VM's disks and configuration" : "volume's contents"}. A running VM is shut down once the data is copied, and started again. What is replaced becomes a snapshot in the trash, so you can undo this.`,
    verb: "Roll back",
    isFinal: true,
    fields: { force: { label: "Force stop a running VM instead of shutting it down", value: "false", isCheckbox: true } },
    call: ({ force }) => post(`/snapshots/${id}/rollback`, { force: force === "true" }),
    command: ({ force }) => formatCommand(["snapshot", "rollback", id], { force: force === "true" }),
  });
}

export function copySnapshot({ id, name: snapshot, disks }: Snapshot__Output): Form {
  const targets = disks.map(({ target }) => target).filter((target) => /^[vsh]d/.test(target));
  return form({
    title: `Copy ${snapshot} to a volume`,
    about: "Creates a volume from one disk of the snapshot. You can attach it to a VM to recover files.",
    verb: "Create volume",
    fields: {
      name: { label: "Volume name", isNeeded: true },
      disk: { label: "Disk", options: targets.length === 0 ? { "": "The whole volume" } : choices(targets) },
    },
    call: (body) => post(`/snapshots/${id}/copy`, body),
    command: ({ name, disk }) => formatCommand(["snapshot", "copy", id], { name, disk: disk || false }),
    redirectTo: () => "/volumes",
  });
}

export function deleteSnapshot({ id, name }: Snapshot__Output): Form {
  const about = "This permanently deletes the snapshot. Its source and other snapshots are not affected.";
  return deleteForm(`snapshot ${name}`, about, `/snapshots/${id}`, ["snapshot", "delete", id]);
}

export function undeleteSnapshot({ id, name }: Snapshot__Output): Form {
  const about = "The snapshot leaves the trash, and is kept until you delete it.";
  return confirmForm(`Undelete snapshot ${name}`, about, post(`/snapshots/${id}/undelete`), ["snapshot", "undelete", id]);
}

function copyVmForm(title: string, origin: object, command: (name: string, start: boolean) => string): Form {
  return form({
    title,
    about: "The new VM gets its own disks, MAC addresses, IP addresses, hostname and instance ID.",
    verb: "Create VM",
    fields: { name: { label: "Name", isNeeded: true }, start: { label: "Start the new VM", value: "false", isCheckbox: true } },
    call: ({ name, start }) => post("/vms", { ...origin, definitions: [{ name }], stopped: start !== "true" }),
    command: ({ name, start }) => command(name, start === "true"),
    redirectTo: ({ name }) => `/vms?q=${encodeURIComponent(name)}`,
  });
}

export function cloneVm(vm: Vm): Form {
  return copyVmForm(`Clone ${vm.name}`, { fromVm: vm.id }, (name, start) => formatCommand(["vm", "clone", vm.name], { name, start }));
}

export function createVmFromSnapshot({ id, name: snapshot, source }: Snapshot__Output): Form {
  const copy = copyVmForm(`Start a copy of ${source} from ${snapshot}`, { fromSnapshot: id }, (name, start) =>
    formatCommand(["vm", "create", name], { fromSnapshot: id, stopped: !start }),
  );
  return { ...copy, typed: { name: `${source}-copy`, start: "true" } };
}

export function createTemplate(vm: Vm): Form {
  return form({
    title: `Create a template from ${vm.name}`,
    about: "Copies the VM's disks, UEFI variables and configuration, so that you can create new VMs from them.",
    verb: "Create template",
    fields: NAME_AND_DESCRIPTION,
    call: (values) => post("/templates", { ...values, vm: vm.id }),
    command: ({ name, description }) =>
      formatCommand(["template", "create", name], { "from-vm": vm.name, description: description || false }),
    redirectTo: () => "/templates",
  });
}
