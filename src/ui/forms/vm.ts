/** Forms about one VM. */
import { changesOf, wantedOf } from "../../base/definition-changes.ts";
import { type SetOptions, withOptions } from "../../base/definition-options.ts";
import { formatBytesExact } from "../../base/units.ts";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListNetworksResponse__Output } from "../../gen/roost/v1/network.ts";
import type { ChangeVmResponse__Output, TrashedVm__Output } from "../../gen/roost/v1/vm.ts";
import { read } from "../api.ts";
import { roost } from "../shell.ts";
import type { Vm } from "../store.ts";
import { choices, editedPairs, form, type Form, type FormField, pairTexts } from "./form.ts";

/** @param optionsOf gets only the values that were changed, so that the command says no more than that */
function changing(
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
    fields,
    call: (values) => ({
      method: "PUT",
      path: `/vms/${vm.id}`,
      body: { definition: withOptions(wantedOf(vm), options(values)), revision: vm.revision },
    }),
    command: (values) => roost(["vm", "set", vm.name], { ...options(values) }),
    plan: (answer: ChangeVmResponse__Output) => [...changesOf(vm, answer.vm ?? vm), ...answer.warnings],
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
    labels: { label: "Labels", value: pairTexts(labels).join(", "), placeholder: "tier=front, env=prod", faults: /label/ },
    // A field of one line would lose the others.
    ...(description.includes("\n") ? {} : { description: { label: "Description", value: description, isWide: true } }),
  };
  return changing(vm, `Change ${vm.name}`, fields, ({ labels: text, ...plain }) => {
    if (text === undefined) return plain;
    const { set, removed } = editedPairs("labels", labels, text);
    return { ...plain, label: pairTexts(set), removeLabel: removed };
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
  return changing(vm, `Disks and network cards of ${vm.name}`, fields, ({ cdrom, addDisk, removeDisk, addNic, removeNic, ...grown }) => ({
    ...(cdrom === undefined ? {} : { cdrom }),
    diskSize: pairTexts(grown),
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
    command: ({ name }) => roost(["image", "import", name], { fromVm: vm.name }),
    leadsTo: () => "/images",
  });
}

export function deleteVm(vm: Vm): Form {
  return form({
    title: `Delete ${vm.name}`,
    about: "If it runs, it is turned off at once. Its disks go into the trash, for as long as the cluster keeps them there.",
    verb: `Delete ${vm.name}`,
    fields: {},
    call: () => ({ method: "DELETE", path: `/vms/${vm.id}` }),
    command: () => roost(["vm", "delete", vm.name]),
    leadsTo: () => "/vms",
  });
}

export function undeleteVm(vm: TrashedVm__Output): Form {
  return form({
    title: `Bring ${vm.name} back`,
    about: "It comes back with its disks, and is off.",
    verb: "Bring it back",
    fields: { name: { label: "Name", value: vm.name, isNeeded: true } },
    call: ({ name }) => ({ method: "POST", path: `/trash/${vm.id}/undelete`, body: { name } }),
    command: ({ name }) => roost(["vm", "undelete", vm.id], { name }),
    leadsTo: ({ name }) => `/vms?q=${encodeURIComponent(name)}`,
  });
}
