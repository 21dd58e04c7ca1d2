/** Every page with its address. To add one, write a line here (docs/development/new-page.md). */
import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { EventList } from "./pages/events.tsx";
import { Failovers } from "./pages/ha/failovers.tsx";
import { NodePage } from "./pages/node/detail.tsx";
import { NodeList } from "./pages/node/list.tsx";
import { Overview } from "./pages/overview.tsx";
import { ProofPage } from "./pages/ha/proof.tsx";
import { TaskPage } from "./pages/task/detail.tsx";
import { TaskList } from "./pages/task/list.tsx";
import { VmPage } from "./pages/vm/detail.tsx";
import { VmList } from "./pages/vm/list.tsx";
import type * as Later from "./pages/lazy.ts";
import { Skeleton } from "./components/basics.tsx";
import { hasRole, hasRoleAnywhere, nodes, canViewCluster, vms } from "./client/store.ts";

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
  isVisible?: () => boolean;
  /** What is shown beside the link. */
  count?: () => number;
}

const lazyPages = signal<typeof Later | "failed" | null>(null);

/** Called when the first page is there, and not when one of them is opened: the node may be away by then. */
export async function loadLazyPages(): Promise<void> {
  lazyPages.value = await import("./pages/lazy.ts").catch(() => "failed" as const);
}

function lazyView(name: keyof typeof Later): Page["view"] {
  return (props) => {
    if (lazyPages.value === null) return <Skeleton />;
    if (lazyPages.value === "failed") return <h1>This page did not arrive. Load it again.</h1>;
    const View: Page["view"] = lazyPages.value[name];
    return <View {...props} />;
  };
}

export const PAGES: readonly Page[] = [
  { path: "/", name: "Overview", group: 0, view: Overview },
  { path: "/vms", name: "VMs", group: 0, view: VmList, count: () => vms.value.size },
  { path: "/vms/:name", view: VmPage },
  { path: "/create", title: "Create a VM", isVisible: () => hasRoleAnywhere("operator"), view: lazyView("CreateVm"), under: "/vms" },
  { path: "/nodes", name: "Nodes", isVisible: canViewCluster, group: 0, view: NodeList, count: () => nodes.value.length },
  { path: "/nodes/:name", isVisible: canViewCluster, view: NodePage },
  { path: "/alerts", name: "Alerts", isVisible: canViewCluster, group: 1, view: lazyView("Alerts") },
  { path: "/failovers", name: "Failover", isVisible: canViewCluster, group: 1, view: Failovers },
  { path: "/failovers/:name", isVisible: canViewCluster, view: Failovers },
  { path: "/proof", title: "The proof", isVisible: canViewCluster, view: ProofPage, under: "/failovers" },
  { path: "/what-if", name: "What-if", isVisible: canViewCluster, group: 1, view: lazyView("WhatIf") },
  { path: "/images", name: "Images", group: 2, view: lazyView("Images") },
  { path: "/storage", name: "Storage", group: 2, view: lazyView("Pools") },
  { path: "/volumes", name: "Volumes", group: 2, view: lazyView("Volumes") },
  { path: "/networks", name: "Networks", group: 2, view: lazyView("Networks") },
  { path: "/tasks", name: "Tasks", group: 3, view: TaskList },
  { path: "/tasks/:name", view: TaskPage },
  { path: "/events", name: "Events", group: 3, view: EventList },
  { path: "/audit", name: "Audit", isVisible: () => hasRole("admin", null), group: 3, view: lazyView("Audit") },
  { path: "/trash", name: "Trash", group: 3, view: lazyView("Trash") },
  { path: "/policies", name: "Policies", isVisible: canViewCluster, group: 4, view: lazyView("Policies") },
  { path: "/vdcs", name: "Vdcs", group: 4, view: lazyView("Vdcs") },
  { path: "/resources", name: "All resources", group: 4, view: lazyView("Resources") },
  { path: "/resources/:name", view: lazyView("Resources") },
  { path: "/users", name: "Users", isVisible: () => hasRole("admin", null), group: 4, view: lazyView("Users") },
  { path: "/settings", name: "Settings", isVisible: canViewCluster, group: 4, view: lazyView("Settings") },
];

/** Those with a link at the side that the user's roles show. */
export function visiblePages(): (Page & { name: string })[] {
  return PAGES.filter((page): page is Page & { name: string } => page.name !== undefined && page.isVisible?.() !== false);
}

/** The page of a path, with the name in it; null if there is none. */
export function matchPage(path: string): { page: Page; name: string } | null {
  const parts = path.split("/");
  for (const page of PAGES) {
    const wanted = page.path.split("/");
    if (wanted.length !== parts.length || !wanted.every((part, i) => part === parts[i] || (part.startsWith(":") && parts[i] !== "")))
      continue;
    const name = page.path.includes(":") ? decodeName(parts.at(-1) ?? "") : "";
    return name === null ? null : { page, name };
  }
  return null;
}

/** Null for an address that nobody can have written: `%zz`. */
function decodeName(part: string): string | null {
  try {
    return decodeURIComponent(part);
  } catch {
    return null;
  }
}
