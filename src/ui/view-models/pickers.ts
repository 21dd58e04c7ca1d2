/** Fills the pickers of a form with what exists in the cluster, and what the form's vdc can use. */
import type { ListNetworksResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { Network__Output } from "../../gen/roost/v1/network.ts";
import type { ListServicesResponse__Output } from "../../gen/roost/v1/service.ts";
import { canUseNetwork } from "../../model/network/tenancy.ts";
import type { PickSource } from "../../model/resource-fields.ts";
import { camelCase, type ResourceMessage } from "../../model/resource.ts";
import { read } from "../client/api.ts";
import { getVdcName, hasRole, nodes, vms } from "../client/store.ts";
import { choices, type EmptyChoice, type Form, type FormField, listHostNames } from "../forms/form.ts";
import { getInitialValues } from "../forms/values.ts";
import { listNodeLabels, listVmLabels } from "./labels.ts";

/** A plain name is for every vdc. */
type Item = string | { name: string; isFor: (vdc: string) => boolean };

interface Picker extends Omit<EmptyChoice, "vdc"> {
  load: () => Item[] | Promise<Item[]>;
}

export const PICK_SOURCES: Readonly<Record<PickSource, Picker>> = {
  vms: { noun: "VM", load: () => [...vms.value.values()].map((vm) => toOwnedItem({ name: vm.name, vdc: getVdcName(vm) })) },
  nodes: { noun: "node", load: listHostNames },
  zones: { noun: "zone", load: () => [...new Set([...nodes.value.flatMap(({ zone }) => zone || []), "primary", "secondary"])] },
  networks: toNetworkPicker("network", () => true),
  lans: { ...toNetworkPicker("LAN", ({ hostBridge }) => hostBridge !== ""), isForAdmins: true },
  "virtual-networks": toNetworkPicker("virtual network", ({ hostBridge }) => hostBridge === ""),
  vdcs: toPicker("vdc", "vdcs", "vdc"),
  pools: toPicker("pool", "pools", "pool"),
  vpns: toPicker("VPN", "vpns", "vpn"),
  "backup-stores": toPicker("store", "backup-stores", "backup-store"),
  certificates: toPicker("certificate", "certificates", "certificate"),
  clouds: toPicker("cloud", "clouds", "cloud"),
  services: toPicker("service", "services"),
  roles: {
    noun: "role",
    load: async () =>
      (await read<ListServicesResponse__Output>("/services")).services.flatMap(({ roles }) => roles.map(({ name }) => name)),
  },
  "time-zones": { noun: "time zone", load: () => ["UTC", ...Intl.supportedValuesOf("timeZone")] },
  "vm-labels": { noun: "label", load: listVmLabels },
  "node-labels": { noun: "label", load: listNodeLabels },
  "firewall-rules": { noun: "rule", load: listVmLabels },
  "outbound-rules": { noun: "outbound rule", load: listVmLabels },
};

function toOwnedItem({ name, vdc: owner }: Pick<ResourceMessage, "name" | "vdc">): Item {
  return owner ? { name, isFor: (vdc) => vdc === owner } : name;
}

function toPicker(noun: string, plural: string, kind?: string): Picker {
  const load = async () => (await read<Record<string, ResourceMessage[]>>(`/${plural}`))[camelCase(plural)]!.map(toOwnedItem);
  return { noun, load, kind };
}

function toNetworkPicker(noun: string, isWanted: (network: Network__Output) => boolean): Picker {
  const load = async (): Promise<Item[]> => {
    const { networks } = await read<ListNetworksResponse__Output>("/networks");
    return networks.filter(isWanted).map((network) => ({ name: network.name, isFor: (vdc) => canUseNetwork(network, vdc) }));
  };
  return { noun, load, kind: "network" };
}

/** @throws ApiError */
export async function loadPickers(form: Form): Promise<Form> {
  const fields = Object.entries(form.fields).map(async ([key, field]) => [key, await loadPicker(form, key, field)] as const);
  return { ...form, fields: Object.fromEntries(await Promise.all(fields)) };
}

async function loadPicker(form: Form, key: string, field: FormField): Promise<FormField> {
  const { picks, list, value = "", placeholder, isNeeded } = field;
  if (picks === undefined) return field;
  const { noun, kind, isForAdmins, load } = PICK_SOURCES[picks];
  const items = await load();
  const adapt = (values: Record<string, string>): Partial<FormField> => {
    const vdc = values["vdc"] || form.vdc || "";
    const usable = items.flatMap((item) => (typeof item === "string" ? item : vdc === "" || item.isFor(vdc) ? item.name : []));
    const names = key === "vdc" && picks === "vdcs" ? usable.filter((name) => hasRole("operator", name)) : usable;
    if (list !== undefined) return { list: { ...list, options: [...list.options, ...names] } };
    // The current value may be one that the user cannot list.
    const options = choices([...names, value, values[key] ?? ""].filter(Boolean));
    const isEmpty = Object.keys(options).length === 0;
    const blank = isEmpty ? "None available" : isNeeded === true ? `Select a ${noun}` : placeholder;
    return {
      options: { ...(blank !== undefined && { "": blank }), ...options },
      empty:
        isEmpty && (isNeeded === true || isNeeded?.(values) === true || field.isImplied === true)
          ? { noun, kind, isForAdmins, vdc }
          : undefined,
    };
  };
  return { ...field, value, ...adapt({ ...getInitialValues(form), ...form.typed }), adapt };
}
