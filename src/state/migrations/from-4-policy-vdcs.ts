/** A policy's labels selected the VMs of all vdcs. Now it names its vdcs, and gets those that it selects today. */
import { getRows, mapRows, type StoredTables } from "./migration.ts";

type Labels = Readonly<Record<string, string>>;

interface Definition {
  vdc?: string;
  labels: Labels;
}

interface OldVm {
  definition: Definition;
  nextDefinition?: Definition;
}

export function namePolicyVdcs(tables: StoredTables): StoredTables {
  const vms = [...getRows<OldVm>(tables, "vms").values(), ...[...getRows<{ vm: OldVm }>(tables, "trash").values()].map(({ vm }) => vm)];
  const definitions = vms.flatMap(({ definition, nextDefinition }) => [definition, nextDefinition ?? definition]);
  const tenants = definitions.filter(({ vdc = "default" }) => vdc !== "default");
  return mapRows<{ memberLabels?: Labels }>(tables, "policies", (policy) => {
    const wanted = Object.entries(policy.memberLabels ?? {});
    const selected = wanted.length === 0 ? [] : tenants.filter(({ labels }) => wanted.every(([key, value]) => labels[key] === value));
    return selected.length === 0 ? policy : { ...policy, vdcs: [...new Set(["default", ...selected.map(({ vdc }) => vdc!)])].toSorted() };
  });
}
