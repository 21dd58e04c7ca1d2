/** Every page with its address. To add one, write a line here (docs/checklists/new-page.md). */
import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { EventList } from "./pages/events.tsx";
import { Failovers } from "./pages/failovers.tsx";
import { NodePage } from "./pages/node.tsx";
import { NodeList } from "./pages/nodes.tsx";
import { Overview } from "./pages/overview.tsx";
import { ProofPage } from "./pages/proof.tsx";
import { TaskPage } from "./pages/task.tsx";
import { TaskList } from "./pages/tasks.tsx";
import { VmPage } from "./pages/vm.tsx";
import { VmList } from "./pages/vms.tsx";
import type * as Later from "./pages/later.ts";
import { Ghost } from "./parts/basics.tsx";
import { may, mayAnywhere, nodes, seesCluster, vms } from "./store.ts";

export interface Page {
  /** `/vms/:name` is open for `/vms/web1`, and its view gets `web1`. */
  path: string;
  view: (props: { name: string }) => JSX.Element | null;
  /** Its link at the side. Pages without a name are reached from others. */
  name?: string;
  /** Of a page without a link and without a name in its address. */
  title?: string;
  /** Of a page without a link: whose link is marked instead. Absent: that of the path above it. */
  under?: string;
  /** Links of one group stand together. */
  group?: number;
  /** Whether the user's roles show it. Absent: everybody sees it. */
  isFor?: () => boolean;
  /** What is shown beside the link. */
  count?: () => number;
}

const laterPages = signal<typeof Later | "failed" | null>(null);

/** Called when the first page is there, and not when one of them is opened: the node may be away by then. */
export async function loadLaterPages(): Promise<void> {
  laterPages.value = await import("./pages/later.ts").catch(() => "failed" as const);
}

function later(name: keyof typeof Later): Page["view"] {
  return (props) => {
    if (laterPages.value === null) return <Ghost />;
    if (laterPages.value === "failed") return <h1>This page did not arrive. Load it again.</h1>;
    const View: Page["view"] = laterPages.value[name];
    return <View {...props} />;
  };
}

export const PAGES: readonly Page[] = [
  { path: "/", name: "Overview", group: 0, view: Overview },
  { path: "/vms", name: "VMs", group: 0, view: VmList, count: () => vms.value.size },
  { path: "/vms/:name", view: VmPage },
  { path: "/create", title: "Create a VM", isFor: () => mayAnywhere("operator"), view: later("CreateVm"), under: "/vms" },
  { path: "/nodes", name: "Nodes", isFor: seesCluster, group: 0, view: NodeList, count: () => nodes.value.length },
  { path: "/nodes/:name", isFor: seesCluster, view: NodePage },
  { path: "/alerts", name: "Alerts", isFor: seesCluster, group: 1, view: later("Alerts") },
  { path: "/failovers", name: "Failover", isFor: seesCluster, group: 1, view: Failovers },
  { path: "/failovers/:name", isFor: seesCluster, view: Failovers },
  { path: "/proof", title: "The proof", isFor: seesCluster, view: ProofPage, under: "/failovers" },
  { path: "/what-if", name: "What-if", isFor: seesCluster, group: 1, view: later("WhatIf") },
  { path: "/images", name: "Images", group: 2, view: later("Images") },
  { path: "/storage", name: "Storage", group: 2, view: later("Pools") },
  { path: "/volumes", name: "Volumes", group: 2, view: later("Volumes") },
  { path: "/networks", name: "Networks", group: 2, view: later("Networks") },
  { path: "/tasks", name: "Tasks", group: 3, view: TaskList },
  { path: "/tasks/:name", view: TaskPage },
  { path: "/events", name: "Events", group: 3, view: EventList },
  { path: "/audit", name: "Audit", isFor: () => may("admin", null), group: 3, view: later("Audit") },
  { path: "/trash", name: "Trash", group: 3, view: later("Trash") },
  { path: "/policies", name: "Policies", isFor: seesCluster, group: 4, view: later("Policies") },
  { path: "/vdcs", name: "Vdcs", group: 4, view: later("Vdcs") },
  { path: "/resources", name: "All resources", group: 4, view: later("Resources") },
  { path: "/resources/:name", view: later("Resources") },
  { path: "/users", name: "Users", isFor: () => may("admin", null), group: 4, view: later("Users") },
  { path: "/settings", name: "Settings", isFor: seesCluster, group: 4, view: later("Settings") },
];

/** Those with a link at the side that the user's roles show. */
export function ownPages(): (Page & { name: string })[] {
  return PAGES.filter((page): page is Page & { name: string } => page.name !== undefined && page.isFor?.() !== false);
}

/** The page of a path, with the name in it; null if there is none. */
export function pageAt(path: string): { page: Page; name: string } | null {
  const parts = path.split("/");
  for (const page of PAGES) {
    const wanted = page.path.split("/");
    if (wanted.length !== parts.length || !wanted.every((part, i) => part === parts[i] || (part.startsWith(":") && parts[i] !== "")))
      continue;
    const name = page.path.includes(":") ? nameIn(parts.at(-1) ?? "") : "";
    return name === null ? null : { page, name };
  }
  return null;
}

/** Null for an address that nobody can have written: `%zz`. */
function nameIn(part: string): string | null {
  try {
    return decodeURIComponent(part);
  } catch {
    return null;
  }
}
