/** Forms that change what a VM is and has. */
import { describeChanges, desiredDefinition } from "../../model/vm/definition-diff.ts";
import { type SetOptions, applySetOptions } from "../../model/vm/definition-options.ts";
import { formatBytesExact } from "../../base/units.ts";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListNetworksResponse__Output, ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { UpdateVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { read } from "../client/api.ts";
import { definitionYaml } from "../format/definition.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import type { Vm } from "../client/store.ts";
import { choices, diffPairs, form, type Form, type FormField, formatPairs } from "./form.ts";

/** @param optionsOf gets only the values that were changed, so that the command says no more than that */
function updateForm(
  vm: Vm,
  title: string,
  fields: Record<string, FormField>,
  optionsOf: (changed: Record<string, string>) => SetOptions,
): Form {
  const options = (values: Record<string, string>): SetOptions =>
    optionsOf(Object.fromEntries(Object.entries(values).filter(([key, value]) => value !== (fields[key]?.value ?? "").trim())));
  return {
    title,
    about: "What it cannot take while it runs waits for its next start.",
    verb: `Change ${vm.name}`,
    edits: true,
    fields,
    call: (values) => ({
      method: "PUT",
      path: `/vms/${vm.id}`,
      body: { definition: applySetOptions(desiredDefinition(vm), options(values)), revision: vm.revision },
    }),
    command: (values) => formatCommand(["vm", "set", vm.name], { ...options(values), yes: options(values).removeDisk !== undefined }),
    // A file finds its VM by the name. With another name it would make a second VM.
    yaml: (values) =>
      options(values).name === undefined
        ? { command: "roost vm apply --file -", text: definitionYaml(applySetOptions(desiredDefinition(vm), options(values))) }
        : null,
    plan: (answer: UpdateVmResponse__Output) => [...describeChanges(vm, answer.vm ?? vm), ...answer.warnings],
  };
}

export function changeVm(vm: Vm): Form {
  const { cpus = 0, memoryMib = 0, ha, labels = {}, description = "" } = vm.nextDefinition ?? vm.definition ?? {};
  const fields: Record<string, FormField> = {
    cpus: { label: "CPUs", value: String(cpus) },
    memory: { label: "Memory", value: formatBytesExact(memoryMib * 2 ** 20), faults: /memory/ },
    ha: {
      label: "If its node dies, it runs elsewhere",
      value: ha?.enabled === true ? "on" : ha?.enabled === false ? "off" : "auto",
      options: { auto: "if its pools are shared", on: "yes", off: "no" },
    },
    priority: { label: "Priority then, the highest first", value: String(ha?.priority ?? 0) },
    name: { label: "Name", value: vm.name },
    labels: { label: "Labels", value: formatPairs(labels).join(", "), placeholder: "tier=front, env=prod", faults: /label/ },
    // A field of one line would lose the others.
    ...(description.includes("\n") ? {} : { description: { label: "Description", value: description, isWide: true } }),
  };
  return updateForm(vm, `Change ${vm.name}`, fields, ({ labels: text, ...plain }) => {
    if (text === undefined) return plain;
    const { set, removed } = diffPairs("labels", labels, text);
    return { ...plain, label: formatPairs(set), removeLabel: removed };
  });
}

export async function changeDevices(vm: Vm): Promise<Form> {
  const [{ images }, { networks }] = await Promise.all([
    read<ListImagesResponse__Output>("/images"),
    read<ListNetworksResponse__Output>("/networks"),
  ]);
  const { disks = [], nics = [] } = vm.nextDefinition ?? vm.definition ?? {};
  const oneOf = (values: readonly string[]): Record<string, string> => ({ "": "–", ...choices(values) });
  const sizes = disks.flatMap(({ device, target, sizeBytes }, i): [string, FormField][] => {
    const value = sizeBytes === 0 ? "" : formatBytesExact(sizeBytes);
    return device === "cdrom"
      ? []
      : [[target, { label: `Size of ${target}`, value, placeholder: "as its image", faults: new RegExp(`disks\\[${i}]`) }]];
  });
  const fields: Record<string, FormField> = {
    ...Object.fromEntries(sizes),
    cdrom: { label: "CD", value: "", options: { "": "as it is", none: "take it out", ...choices(images.map(({ name }) => name)) } },
    addDisk: { label: "Add a disk", placeholder: "20GiB, or POOL/20GiB", faults: /add-disk|\.(size|pool)/ },
    removeDisk: { label: "Put a disk into the trash", value: "", options: oneOf(sizes.map(([target]) => target)) },
    addNic: { label: "Add a network card", value: "", options: oneOf(networks.map(({ name }) => name)), faults: /nics/ },
    removeNic: { label: "Remove a network card", value: "", options: oneOf(nics.map(({ ip, mac }) => ip || mac)) },
  };
  const listed = (value: string | undefined): string[] => (value === undefined ? [] : [value]);
  return updateForm(vm, `Disks and network cards of ${vm.name}`, fields, ({ cdrom, addDisk, removeDisk, addNic, removeNic, ...grown }) => ({
    ...(cdrom === undefined ? {} : { cdrom }),
    diskSize: formatPairs(grown),
    addDisk: listed(addDisk),
    removeDisk: listed(removeDisk),
    addNic: listed(addNic),
    removeNic: listed(removeNic),
  }));
}

export function captureImage(vm: Vm): Form {
  return form({
    title: `Make an image of ${vm.name}`,
    about: "Its first disk is copied. New VMs can be made from the copy.",
    verb: "Make the image",
    fields: { name: { label: "Name of the image", isNeeded: true } },
    call: ({ name }) => ({ method: "POST", path: "/images/capture", body: { name, vm: vm.id } }),
    command: ({ name }) => formatCommand(["image", "import", name], { fromVm: vm.name }),
    redirectTo: () => "/images",
  });
}

export function replaceDisk(vm: Vm): Form {
  const disks = (vm.definition?.disks ?? []).filter(({ device, source, clone }) => device !== "cdrom" && (source === "" || clone === true));
  return form({
    title: `Give up a disk of ${vm.name}`,
    about: "This is for a disk whose file is lost, and that no backup has. The next start makes it anew, without its data.",
    verb: "Give it up",
    isFinal: true,
    confirms: vm.name,
    fields: { disk: { label: "Disk", options: choices(disks.map(({ target }) => target)) } },
    call: ({ disk }) => ({ method: "POST", path: `/vms/${vm.id}/replace-disks`, body: { disks: [disk] } }),
    command: ({ disk }) => formatCommand(["vm", "replace-disk", vm.name, disk]),
  });
}

export async function moveDisks(vm: Vm): Promise<Form> {
  const { pools } = await read<ListPoolsResponse__Output>("/pools");
  const own = (vm.definition?.disks ?? []).filter(({ source, clone }) => source === "" || clone === true);
  const others = pools.filter(({ name }) => own.some(({ pool }) => pool !== name)).toSorted((a, b) => Number(b.shared) - Number(a.shared));
  const options = Object.fromEntries(others.map(({ name, shared }) => [name, `${name}, ${shared ? "shared" : "on one node only"}`]));
  return form({
    title: `Move the disks of ${vm.name}`,
    about:
      "It must be off meanwhile. It keeps its old disks until all copies are whole and compared. Then the old files go into the trash.",
    verb: "Move the disks",
    fields: { pool: { label: "To pool", options, isNeeded: true, isWide: true } },
    call: ({ pool }) => ({ method: "POST", path: `/vms/${vm.id}/move-disks`, body: { pool } }),
    command: ({ pool }) => formatCommand(["vm", "move-disks", vm.name], { pool }),
  });
}

function accountField(vm: Vm): FormField {
  return { label: "Account in the guest", value: vm.definition?.context?.user ?? "", placeholder: "root", isNeeded: true };
}

export function setGuestPassword(vm: Vm): Form {
  return form({
    title: `Set a password in ${vm.name}`,
    about: "Its guest agent does that. The cluster does not keep the password.",
    verb: "Set the password",
    fields: { user: accountField(vm), password: { label: "New password", isSecret: true, isNeeded: true } },
    call: (body) => ({ method: "POST", path: `/vms/${vm.id}/password`, body }),
    command: ({ user }) => formatCommand(["vm", "password", vm.name], { login: user }),
    plan: null,
  });
}

export function changeGuestKey(vm: Vm): Form {
  return form({
    title: `An SSH key in ${vm.name}`,
    about: "Its guest agent does that at once.",
    verb: "Change the keys",
    fields: {
      user: accountField(vm),
      does: { label: "The key", options: { add: "may log in", remove: "may not log in any more" } },
      key: { label: "Public key", placeholder: "ssh-ed25519 AAAA… ada@laptop", isNeeded: true, isWide: true, faults: /key/i },
    },
    call: ({ user, does, key }) => ({
      method: "POST",
      path: `/vms/${vm.id}/keys`,
      body: { user, sshKeys: [key], remove: does === "remove" },
    }),
    command: ({ user, does, key }) =>
      withInput(formatCommand(["vm", "keys", vm.name, "-"], { login: user, remove: does === "remove" }), `${key}\n`),
    plan: null,
  });
}
