/** Which VMs a list shows, and in which order. Both are texts in the address, so that a list can be linked. */
import { type VmRow, getVdcName } from "../client/store.ts";
import { compareNames } from "../format/text.ts";
import { vmBadge, needsAttention } from "./vm-state.ts";

/**
 * True for the VMs that a filter means. Its words must all hold: `web` is part of the name, `10.0.0.7` an address, `state:runs`, `node:n4`, `vdc:shop`, `tier=front` a label,
 * `needs:someone` those that wait or are broken.
 */
export function parseFilter(text: string): (vm: VmRow) => boolean {
  const tests = text.toLowerCase().split(/\s+/).filter(Boolean).map(parseTerm);
  return (vm) => tests.every((test) => test(vm));
}

function parseTerm(word: string): (vm: VmRow) => boolean {
  const [, key = "", mark, value = ""] = /^([^:=]+)([:=])(.*)$/.exec(word) ?? [];
  if (mark === "=") return (vm) => getLabel(vm, key).toLowerCase() === value;
  if (key === "state") return (vm) => vm.state === value || vmBadge(vm).word === value;
  if (key === "node") return (vm) => vm.node.toLowerCase() === value;
  if (key === "vdc") return (vm) => getVdcName(vm).toLowerCase() === value;
  if (key === "needs") return needsAttention;
  return (vm) => vm.name.toLowerCase().includes(word) || vm.addresses.some(({ ip }) => ip === word);
}

/** Keys of labels keep their case, but a filter is written in any. */
function getLabel(vm: VmRow, key: string): string {
  return Object.entries(vm.definition?.labels ?? {}).find(([name]) => name.toLowerCase() === key)?.[1] ?? "";
}

export const COLUMNS = ["name", "state", "node", "cpus", "memory", "load", "since"] as const;
export type Column = (typeof COLUMNS)[number];

/** How busy the CPUs of each VM are, by its id; null: not known. */
type Loads = ReadonlyMap<string, number> | null;

/** By what each column is ordered. */
const SORT_KEYS: Record<Column, (vm: VmRow, loads: Loads) => string | number> = {
  name: () => 0,
  state: (vm) => vmBadge(vm).word,
  node: (vm) => vm.node,
  cpus: (vm) => vm.definition?.cpus ?? 0,
  memory: (vm) => vm.definition?.memoryMib ?? 0,
  load: (vm, loads) => loads?.get(vm.id) ?? -1,
  since: (vm) => -vm.stateSinceMs,
};

/** `memory`, or `-memory` for the largest first. Anything else is the order by name. */
export function parseSortOrder(text: string): { column: Column; down: boolean } {
  const down = text.startsWith("-");
  const column = COLUMNS.find((name) => name === text.replace("-", "")) ?? "name";
  return { column, down };
}

/** Sorts VMs that need attention first, whatever the chosen order. `vms` must be sorted by name. */
export function sortVms(vms: readonly VmRow[], { column, down }: { column: Column; down: boolean }, loads: Loads): VmRow[] {
  // Many VMs have the same key, so there is less to sort.
  const groups = [...Map.groupBy(vms, (vm) => SORT_KEYS[column](vm, loads))].sort(([a], [b]) =>
    typeof a === "number" ? a - Number(b) : compareNames(a, String(b)),
  );
  const all = groups.flatMap(([, group]) => group);
  if (down) all.reverse();
  const { first = [], others = [] } = Object.groupBy(all, (vm) => (needsAttention(vm) ? "first" : "others"));
  return first.concat(others);
}
