/** The route table, which also drives the sidebar, tabs, search and shortcuts. See docs/development/new-page.md. */
import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { ignoring, logFailure } from "../base/failures.ts";
import { Overview } from "./pages/overview.tsx";
import { VmList } from "./pages/vm/list.tsx";
import type * as LazyPages from "./pages/lazy.ts";
import { Skeleton } from "./components/basics.tsx";
import { hasRole, hasRoleAnywhere, nodes, canViewCluster, vms, areVmsLoaded } from "./client/store.ts";
import { datacenter } from "./client/datacenter.ts";

/** The sidebar's entries, by heading. */
const SIDEBAR = {
  "": ["Overview", "Protection"],
  Resources: ["VMs", "Nodes", "Storage", "Backups", "Networks"],
  Operations: ["High availability", "Policies", "Alerts", "Activity"],
  Administration: ["Access", "Settings"],
} as const;

export interface Page {
  /** `/vms/:name` matches `/vms/web1`, and its view receives `web1`. */
  path: string;
  view: (props: { name: string; kinds: Page["kinds"] }) => JSX.Element | null;
  /** The resource kinds that it lists. Their detail pages appear under its tab. */
  kinds?: readonly string[];
  /** The sidebar entry that it belongs to. The named pages of an entry are its tabs. */
  entry?: (typeof SIDEBAR)[keyof typeof SIDEBAR][number];
  /** Its label in tabs and search results. */
  name?: string;
  /** An office rarely needs it, so it is in the tabs' menu. */
  isRare?: true;
  /** The document title of a page without a name. */
  title?: string;
  /** Other words that find it in the search. */
  keywords?: string;
  /** The documentation page that the Help link opens. Absent: that of its sidebar entry. */
  docs?: string;
  /** Opens it when pressed after `g`. */
  key?: string;
  /** Whether the user's roles give access to it. Absent: anyone who may view a vdc has access. */
  isVisible?: () => boolean;
  /** Shown next to its sidebar entry. */
  count?: () => number | null;
}

export type NamedPage = Page & { name: string };

const lazyPages = signal<typeof LazyPages | "failed" | null>(null);

/** Called right after the first render rather than on demand, because the serving node may be down by then. */
export async function loadLazyPages(): Promise<void> {
  lazyPages.value = (await import("./pages/lazy.ts").catch(logFailure(console, "failed to load pages"))) ?? "failed";
}

function lazyView(name: Exclude<keyof typeof LazyPages, "MaturityNotes" | "TaskPanel" | "LoginPrompt">): Page["view"] {
  return (props) => {
    if (lazyPages.value === null) return <Skeleton />;
    if (lazyPages.value === "failed") return <h1>This page failed to load. Reload to try again.</h1>;
    const View: Page["view"] = lazyPages.value[name];
    return <View {...props} />;
  };
}

export function Maturity({ page }: { page: Page | undefined }): JSX.Element | null {
  const lazy = lazyPages.value;
  return lazy === null || lazy === "failed" ? null : <lazy.MaturityNotes docs={page?.docs ?? ""} />;
}

export function LazyOverlays(): JSX.Element | null {
  const lazy = lazyPages.value;
  return lazy === null || lazy === "failed" ? null : (
    <>
      <lazy.TaskPanel />
      <lazy.LoginPrompt />
    </>
  );
}

const isAdmin = (): boolean => hasRole("admin", null);
const always = (): boolean => true;

export function canOpen({ isVisible }: Page): boolean {
  return isVisible?.() ?? hasRoleAnywhere("viewer");
}

/** Whether the link leads to a page that the user's roles do not allow. */
export function isForbidden(href: string): boolean {
  const found = matchPage(href.split(/[?#]/, 1)[0]!);
  return found !== null && !canOpen(found.page);
}

// oxfmt-ignore
const PAGES: readonly Page[] = [
  { path: "/", entry: "Overview", name: "Overview", key: "o", keywords: "dashboard home", view: Overview },
  { path: "/protection", entry: "Protection", name: "Protection", keywords: "protected gaps backed up ha 3-2-1", docs: "how-to/backups#protection", view: lazyView("Protection") },
  { path: "/vms", entry: "VMs", name: "VMs", key: "v", keywords: "virtual machines guests", isVisible: always, docs: "how-to/create-vms", view: VmList, count: () => (areVmsLoaded.value ? vms.value.size : null) },
  { path: "/vms/:name", entry: "VMs", isVisible: always, docs: "how-to/updating-vms", view: lazyView("VmPage") },
  { path: "/create", entry: "VMs", title: "Create VM", isVisible: () => hasRoleAnywhere("operator"), view: lazyView("CreateVm") },
  { path: "/performance", entry: "VMs", name: "Performance", keywords: "top busiest slow cpu iops latency space", docs: "how-to/monitoring", view: lazyView("TopVms") },
  { path: "/import", entry: "VMs", name: "Import", keywords: "ova ovf vmx vma vmware proxmox", isVisible: isAdmin, docs: "how-to/import-vms", view: lazyView("ImportVm") },
  { path: "/services", entry: "VMs", name: "Services", isRare: true, keywords: "roles autoscaling groups", docs: "how-to/services", view: lazyView("ServiceList") },
  { path: "/services/:name", entry: "VMs", docs: "how-to/services", view: lazyView("ServicePage") },
  { path: "/nodes", entry: "Nodes", name: "Nodes", key: "n", keywords: "hosts", isVisible: canViewCluster, docs: "how-to/nodes", view: lazyView("NodeList"), count: () => nodes.value.length },
  { path: "/nodes/:name", entry: "Nodes", isVisible: canViewCluster, docs: "how-to/maintenance", view: lazyView("NodePage") },
  { path: "/rebalancing", entry: "Nodes", name: "Rebalancing", isRare: true, keywords: "drs load balance recommendations", isVisible: canViewCluster, docs: "how-to/policies#rebalance", view: lazyView("Rebalancing") },
  { path: "/self-test", entry: "Nodes", name: "Self-test", keywords: "canary prove check watchdog", isVisible: canViewCluster, docs: "how-to/self-test", view: lazyView("SelfTestPage") },
  { path: "/reboot", entry: "Nodes", name: "Rolling reboot", keywords: "update patch kernel hosts maintenance", isVisible: canViewCluster, docs: "how-to/maintenance#rolling-reboot", view: lazyView("RebootPage") },
  { path: "/host-devices", entry: "Nodes", name: "Host devices", isRare: true, keywords: "gpu pci usb passthrough", isVisible: canViewCluster, docs: "how-to/vm-hardware#host-devices", kinds: ["host-device"], view: lazyView("KindTables") },
  { path: "/discovery/:name", entry: "Nodes", isVisible: isAdmin, docs: "how-to/import-vms#discover-hosts", view: lazyView("NodeDiscovery") },
  { path: "/clouds", entry: "Nodes", name: "Clouds", isRare: true, keywords: "ec2 aws burst vmware vsphere esxi vcenter", isVisible: canViewCluster, docs: "how-to/clouds", kinds: ["cloud"], view: lazyView("Clouds") },
  { path: "/clouds/:name", entry: "Nodes", isVisible: isAdmin, docs: "how-to/clouds#vsphere", view: lazyView("CloudInventory") },
  { path: "/datacenters", entry: "VMs", name: "Datacenters", isRare: true, keywords: "clusters sites", isVisible: () => datacenter === "" && hasRoleAnywhere("viewer"), docs: "how-to/datacenters", view: lazyView("Datacenters") },
  { path: "/pools", entry: "Storage", name: "Pools", key: "s", docs: "how-to/pools", kinds: ["pool"], view: lazyView("Pools") },
  { path: "/cluster-storage", entry: "Storage", name: "Cluster storage", keywords: "ceph osd disks hyperconverged", isVisible: canViewCluster, docs: "how-to/cluster-storage", view: lazyView("ClusterStorage") },
  { path: "/volumes", entry: "Storage", name: "Volumes", keywords: "disks", docs: "how-to/volumes", view: lazyView("Volumes") },
  { path: "/images", entry: "Storage", name: "Images", key: "i", keywords: "iso", docs: "how-to/images", view: lazyView("Images") },
  { path: "/templates", entry: "Storage", name: "Templates", keywords: "golden clones", docs: "how-to/images#templates", view: lazyView("Templates") },
  { path: "/snapshots", entry: "Storage", name: "Snapshots", keywords: "roll back rollback", docs: "how-to/snapshots", view: lazyView("Snapshots") },
  { path: "/trash", entry: "Storage", name: "Trash", keywords: "deleted restore", docs: "how-to/create-vms#delete-vms", view: lazyView("Trash") },
  { path: "/backups", entry: "Backups", name: "Backups", key: "b", keywords: "restore", docs: "how-to/backups", view: lazyView("Backups") },
  { path: "/backup-schedules", entry: "Backups", name: "Backup schedules", keywords: "cron retention", isVisible: canViewCluster, kinds: ["backup-schedule"], view: lazyView("KindTables") },
  { path: "/files", entry: "Backups", docs: "how-to/restore", view: lazyView("Files") },
  { path: "/backup-stores", entry: "Backups", name: "Backup stores", keywords: "s3 nfs", kinds: ["backup-store"], view: lazyView("BackupStores") },
  { path: "/recovery", entry: "Backups", name: "Recovery", keywords: "state review", isVisible: isAdmin, docs: "how-to/state-backups", view: lazyView("Recovery") },
  { path: "/networks", entry: "Networks", name: "Networks", keywords: "subnets vlans", docs: "how-to/networks", kinds: ["network"], view: lazyView("KindTables") },
  { path: "/reachability", entry: "Networks", name: "Reachability", keywords: "why blocked paths connection test", docs: "how-to/networks#reachability", view: lazyView("Reachability") },
  { path: "/firewalls", entry: "Networks", name: "Firewalls", keywords: "security rules", docs: "how-to/firewalls", kinds: ["firewall"], view: lazyView("KindTables") },
  { path: "/floating-ips", entry: "Networks", name: "Floating IPs", isRare: true, keywords: "public addresses", docs: "how-to/floating-ips", kinds: ["floating-ip"], view: lazyView("KindTables") },
  { path: "/load-balancers", entry: "Networks", name: "Load balancers", isRare: true, keywords: "lb haproxy", docs: "how-to/load-balancers", kinds: ["load-balancer"], view: lazyView("KindTables") },
  { path: "/certificates", entry: "Networks", name: "Certificates", keywords: "tls ssl https acme", docs: "how-to/certificates", kinds: ["certificate"], view: lazyView("KindTables") },
  { path: "/port-forwards", entry: "Networks", name: "Port forwards", isRare: true, keywords: "dnat", isVisible: canViewCluster, docs: "how-to/floating-ips#port-forwards", kinds: ["port-forward"], view: lazyView("KindTables") },
  { path: "/nat-gateways", entry: "Networks", name: "NAT gateways", isRare: true, keywords: "outbound snat", docs: "how-to/floating-ips", kinds: ["nat-gateway"], view: lazyView("KindTables") },
  { path: "/vpns", entry: "Networks", name: "VPNs", isRare: true, keywords: "wireguard peers", docs: "how-to/tenant-networks#vpn", kinds: ["vpn", "vpn-peer"], view: lazyView("KindTables") },
  { path: "/peerings", entry: "Networks", name: "Peerings", isRare: true, keywords: "routing", docs: "how-to/tenant-networks", kinds: ["peering"], view: lazyView("KindTables") },
  { path: "/failovers", entry: "High availability", name: "Failovers", key: "f", keywords: "ha", isVisible: canViewCluster, docs: "how-to/ha", view: lazyView("Failovers") },
  { path: "/failovers/:name", entry: "High availability", title: "Failover", isVisible: canViewCluster, view: lazyView("Failovers") },
  { path: "/proof", entry: "High availability", name: "HA checks", keywords: "proof quorum", isVisible: canViewCluster, view: lazyView("ProofPage") },
  { path: "/what-if", entry: "High availability", name: "What-if", key: "w", keywords: "simulate", isVisible: canViewCluster, view: lazyView("WhatIf") },
  { path: "/policies", entry: "Policies", name: "Policies", key: "p", keywords: "placement affinity", isVisible: canViewCluster, docs: "how-to/policies", kinds: ["policy"], view: lazyView("Policies") },
  { path: "/alerts", entry: "Alerts", name: "Alerts", key: "a", keywords: "receivers notifications", isVisible: canViewCluster, docs: "how-to/monitoring#alerts", kinds: ["receiver"], view: lazyView("Alerts") },
  { path: "/activity", entry: "Activity", name: "Timeline", key: "t", keywords: "activity tasks events audit log history changes", docs: "how-to/activity", view: lazyView("Activity") },
  { path: "/tasks/:name", entry: "Activity", isVisible: always, docs: "explanation/tasks", view: lazyView("TaskPage") },
  { path: "/schedules", entry: "Activity", name: "Schedules", keywords: "cron scheduled actions timer", docs: "how-to/schedules", kinds: ["schedule"], view: lazyView("KindTables") },
  { path: "/usage", entry: "Activity", name: "Usage and cost", keywords: "pricing billing showback report csv", docs: "how-to/quotas#pricing", view: lazyView("UsageReport") },
  { path: "/users", entry: "Access", name: "Users", key: "u", keywords: "roles tokens permissions", isVisible: () => hasRoleAnywhere("admin"), docs: "how-to/access", view: lazyView("Users") },
  { path: "/vdcs", entry: "Access", name: "Virtual datacenters", keywords: "vdcs quotas tenants", docs: "how-to/quotas", kinds: ["vdc"], view: lazyView("KindTables") },
  { path: "/settings", entry: "Settings", name: "Cluster settings", keywords: "configuration options", isVisible: canViewCluster, docs: "reference/settings", kinds: ["cluster-address"], view: lazyView("Settings") },
  { path: "/account", name: "Account settings", keywords: "password two-factor 2fa totp tokens", isVisible: always, docs: "how-to/access#two-factor", view: lazyView("Account") },
  { path: "/resources", entry: "Settings", name: "All resources", docs: "how-to/automation#manifests", view: lazyView("Resources") },
  { path: "/resources/:name", entry: "Settings", docs: "how-to/automation#manifests", view: lazyView("Resources") },
  { path: "/resources/:kind/:name", entry: "Settings", view: lazyView("ResourcePage") },
];

/** Their pages read the list of VMs at most to link to them. */
const ENTRIES_WITHOUT_VMS: readonly Page["entry"][] = ["Protection", "Storage", "Networks", "Alerts", "Activity", "Access", "Settings"];

export function canDraw({ entry }: Page): boolean {
  return areVmsLoaded.value || ENTRIES_WITHOUT_VMS.includes(entry);
}

/** The page that lists a resource kind. */
export function findKindPage(kind: string | undefined): Page | undefined {
  return PAGES.find(({ kinds }) => kinds?.includes(kind ?? ""));
}

/** The named pages that the user has access to. */
export function visiblePages(): NamedPage[] {
  return PAGES.filter((page): page is NamedPage => page.name !== undefined && canOpen(page));
}

/** The visible tabs of a sidebar entry. */
export function entryPages(entry: Page["entry"]): NamedPage[] {
  return entry === undefined ? [] : visiblePages().filter((page) => page.entry === entry);
}

/** The sidebar as the user sees it. An entry links to its first visible page, and takes that page's name if it is the only one. */
export function sidebarGroups(): { heading: string; links: { label: string; page: NamedPage }[] }[] {
  const groups = Object.entries(SIDEBAR).map(([heading, entries]) => ({
    heading,
    links: entries.flatMap((entry) => {
      const [page, ...others] = entryPages(entry);
      return page === undefined ? [] : [{ label: others.length === 0 ? page.name : entry, page }];
    }),
  }));
  return groups.filter(({ links }) => links.length > 0);
}

/** Returns the page for a path and the value of its `:name`, or null. */
export function matchPage(path: string): { page: Page; name: string } | null {
  // Whoever may only use VMs has no overview.
  const parts = (path === "/" && !hasRoleAnywhere("viewer") ? "/vms" : path).split("/");
  for (const page of PAGES) {
    const wanted = page.path.split("/");
    if (wanted.length !== parts.length || !wanted.every((part, i) => part === parts[i] || (part.startsWith(":") && parts[i] !== "")))
      continue;
    const name = page.path.includes(":") ? decodeName(parts.at(-1) ?? "") : "";
    if (name === null) return null;
    const list = wanted[2] === ":kind" ? findKindPage(parts[2]) : undefined;
    return { page: list === undefined ? page : { ...list, title: name, view: page.view }, name };
  }
  return null;
}

/** Returns null for a malformed escape such as `%zz`. */
function decodeName(part: string): string | null {
  return ignoring("URIError", () => decodeURIComponent(part)) ?? null;
}
