/** Everything that the search finds. Loaded after the first render, to keep the initial download small. */
import { settled } from "../../base/failures.ts";
import { capitalize } from "../../base/text/words.ts";
import type { ListSettingsResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { apiNames, kindNoun, kindPluralNoun, qualifiedName, type ResourceKind, type ResourceMessage } from "../../model/resource.ts";
import { RESOURCE_KINDS } from "../../model/resources.ts";
import { ApiError, read } from "../client/api.ts";
import { canViewCluster, hasRoleAnywhere, nodes, vms, waitForVms } from "../client/store.ts";
import { describeTask } from "../components/tasks.tsx";
import { isForbidden, visiblePages } from "../pages.tsx";
import { objectPath } from "../router.ts";
import { listNodeLabels, listVmLabels } from "../view-models/labels.ts";
import { nodeBadge } from "../view-models/node-state.ts";
import { settingDisplay } from "../view-models/settings.ts";
import { vmAddresses, vmBadge } from "../view-models/vm-state.ts";
import { listActions, listObjectActions } from "./actions.ts";
import type { DocsTopic } from "./docs-topic.ts";
import type { Entry, Source } from "./match.ts";

const isViewerAnywhere = (): boolean => hasRoleAnywhere("viewer");

function toFilterLink(path: string, text: string): string {
  return `${path}?q=${encodeURIComponent(text)}`;
}

function describeFormer(names: readonly string[] = []): string[] {
  return names.map((name) => `formerly ${name}`);
}

function withVms(list: () => Entry[]): Source["list"] {
  return () => waitForVms().then(list);
}

function listPages(): Entry[] {
  return visiblePages().map(({ name, path, entry = "", keywords = "" }) => ({
    name,
    kind: "Page",
    href: path,
    keywords: `${entry} ${keywords}`,
  }));
}

function listNodes(): Entry[] {
  return nodes.value.map((node) => ({
    name: node.name,
    kind: `Node, ${nodeBadge(node).word}`,
    href: objectPath({ kind: "node", name: node.name }),
    aliases: [node.apiAddress, ...describeFormer(node.formerNames)],
  }));
}

function listVms(): Entry[] {
  return [...vms.value.values()].map((vm) => ({
    name: vm.name,
    kind: `VM, ${vmBadge(vm).word}`,
    href: objectPath({ kind: "vm", name: vm.name }),
    aliases: [...vmAddresses(vm), ...describeFormer(vm.formerNames)],
  }));
}

function listLabels(): Entry[] {
  return [
    ...listVmLabels().map((name) => ({ name, kind: "VM label", href: toFilterLink("/vms", name) })),
    ...listNodeLabels().map((name) => ({ name, kind: "Node label", href: toFilterLink("/nodes", name) })),
  ];
}

/** An IP address, a subnet or a domain name. */
const ADDRESS = /[\w*-]+(?:[.:]+[\w-]+)+(?:::)?(?:\/\d+)?/g;

function toResourceSource(kind: ResourceKind): Source {
  const toEntry = (resource: ResourceMessage & { formerNames?: string[] }): Entry => {
    const cells = kind.columns.map(({ cell }) => cell(resource, { nowMs: Date.now(), format: () => "" }));
    return {
      name: resource.name,
      kind: capitalize(kindNoun(kind)),
      href: objectPath({ kind: kind.name, name: qualifiedName(resource) }),
      aliases: [...(cells.join(" ").match(ADDRESS) ?? []), ...describeFormer(resource.formerNames)],
    };
  };
  return {
    plural: kindPluralNoun(kind),
    isAllowed: () => (kind.scope !== "cluster" || canViewCluster()) && !isForbidden(objectPath({ kind: kind.name, name: "any" })),
    list: async () => (await read<Record<string, ResourceMessage[]>>(`/${kind.plural}`))[apiNames(kind).table]!.map(toEntry),
  };
}

/** The API and the web UI list these under the same path. */
function toListSource(plural: string, kind: string, isAllowed = isViewerAnywhere): Source {
  const list = async (): Promise<Entry[]> => {
    const rows = (await read<Record<string, { name: string; source?: string }[]>>(`/${plural}`))[plural]!;
    // Many VMs may have a snapshot of the same name.
    const names = new Set(rows.map(({ name, source }) => (plural === "snapshots" ? `${source}/${name}` : name)));
    const toHref = (name: string): string =>
      plural === "services" ? objectPath({ kind: "service", name }) : toFilterLink(`/${plural}`, name.replace("/", " "));
    return [...names].map((name) => ({ name, kind, href: toHref(name) }));
  };
  return { plural, isAllowed, list };
}

async function listSettings(): Promise<Entry[]> {
  const { settings } = await read<ListSettingsResponse__Output>("/settings");
  return settings.map(({ key, description }) => ({
    name: settingDisplay(key).label,
    kind: "Setting",
    href: toFilterLink("/settings", key),
    aliases: [key],
    keywords: description,
  }));
}

async function listTasks(): Promise<Entry[]> {
  const { tasks } = await read<ListTasksResponse__Output>("/tasks?pageSize=100");
  return tasks.map((task) => ({ name: describeTask(task), kind: "Task", href: objectPath({ kind: "task", name: task.id }) }));
}

async function listDocs(): Promise<Entry[]> {
  const response = await settled(fetch("/docs/index.json"));
  if (response?.ok !== true) throw new ApiError(0, "The documentation could not be loaded.", {});
  const topics = (await response.json()) as DocsTopic[];
  return topics.map(({ page, section, href }) => ({ name: section === "" ? page : `${page} › ${section}`, kind: "Documentation", href }));
}

/** In the order of the results. */
export const SOURCES: readonly Source[] = [
  { plural: "pages", minWords: 0, list: listPages },
  { plural: "actions", minWords: 0, list: listActions },
  { plural: "nodes", list: listNodes },
  { plural: "VMs", list: withVms(listVms) },
  { plural: "actions on VMs and nodes", minWords: 2, list: withVms(listObjectActions) },
  { plural: "labels", list: withVms(listLabels) },
  toListSource("services", "Service"),
  ...RESOURCE_KINDS.map(toResourceSource),
  toListSource("images", "Image"),
  toListSource("templates", "Template"),
  toListSource("users", "User", () => hasRoleAnywhere("admin")),
  toListSource("snapshots", "Snapshot"),
  toListSource("volumes", "Volume"),
  { plural: "settings", isAllowed: canViewCluster, list: listSettings },
  { plural: "recent tasks", list: listTasks },
  { plural: "topics in the documentation", list: listDocs },
];
