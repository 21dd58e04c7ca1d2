/** The layout around every page: sidebar, top bar, cluster-wide banners and the tabs of the current sidebar entry. */
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { formatCount } from "../../base/text/words.ts";
import type { ListAlertsResponse__Output } from "../../gen/roost/v1/alert.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { AccountMenu } from "./account-menu.tsx";
import { PauseBanner } from "./pause-banner.tsx";
import { KeyboardShortcuts } from "./shortcuts.tsx";
import {
  entryPages,
  LazyOverlays,
  loadLazyPages,
  matchPage,
  Maturity,
  type NamedPage,
  type Page,
  sidebarGroups,
  canDraw,
  canOpen,
} from "../pages.tsx";
import { openForm } from "../components/form/button.tsx";
import { AllDatacentersLink, clock, DocsLink, Since, Prose, useScrollToCurrent, ErrorMessage, Skeleton } from "../components/basics.tsx";
import { Menu } from "../components/menu.tsx";
import { path } from "../router.ts";
import { openSearch, Search } from "./search.tsx";
import { cluster, hasQuorum, hasRoleAnywhere, nodes, canViewCluster, useQuery, unshownError, problem } from "../client/store.ts";
import { isVoter } from "../view-models/node-state.ts";
import { isLive, link } from "../client/event-stream.ts";
import { compareNames, formatAge, formatNames, formatNumber, formatTime } from "../format/text.ts";
import { continueOn, handoverLinks } from "../client/handover.ts";
import { datacenter } from "../client/datacenter.ts";

/** How long the event stream may be down before a banner reports stale data. */
const STALE_MS = 4_000;

export function AppLayout(): JSX.Element {
  const found = matchPage(path.value);
  const clusterName = datacenter || (cluster.value?.name ?? "roost");
  const title = found === null ? "Page not found" : (found.page.title ?? found.page.name ?? found.name);
  useEffect(() => void (document.title = `${title} · ${clusterName} · roost`), [title, clusterName]);
  useEffect(() => void loadLazyPages(), []);
  return (
    <div class="shell">
      <a class="skip" href="#main">
        Skip to content
      </a>
      <Sidebar name={clusterName} current={found?.page.entry} />
      <header class="top">
        <button type="button" class="find" onClick={openSearch}>
          <span>
            Search<span class="lo"> {clusterName}</span>
          </span>{" "}
          <kbd>Ctrl K</kbd>
        </button>
        {canViewCluster() && <AlertCount />}
        <DataAge />
        <TaskCount />
        <span class="lo">
          <DocsLink page={found?.page.docs ?? entryPages(found?.page.entry)[0]?.docs ?? "how-to/web-ui"}>Help</DocsLink>
        </span>
        <AccountMenu />
      </header>
      <main id="main" tabIndex={-1}>
        {datacenter !== "" && (
          <p class="note">
            <b>You are in datacenter {datacenter}.</b> <AllDatacentersLink />
          </p>
        )}
        <NoQuorumBanner />
        <OfflineBanner />
        <ShutdownBanner />
        <PauseBanner />
        <LoadFailureBanner />
        {openForm.value}
        {found !== null && <EntryTabs current={found.page} />}
        {found === null ? (
          <h1>Page not found</h1>
        ) : !canOpen(found.page) ? (
          <h1>You do not have permission to view this page.</h1>
        ) : canDraw(found.page) ? (
          <found.page.view key={path.value} name={found.name} kinds={found.page.kinds} />
        ) : problem.value === null ? (
          <Skeleton />
        ) : (
          <ErrorMessage what="Could not load the VMs." error={problem.value} />
        )}
        <Maturity page={found?.page} />
      </main>
      <LazyOverlays />
      <Search />
      <KeyboardShortcuts />
    </div>
  );
}

function LoadFailureBanner(): JSX.Element | null {
  const error = unshownError.value;
  // OfflineBanner reports a node that does not respond at all.
  if (!error || (error.status === 0 && !isLive.value)) return null;
  return (
    <p class="note bad" role="alert">
      <b class="st bad">Part of this page could not be loaded.</b> <Prose text={error.message} />
    </p>
  );
}

function Sidebar({ name, current }: { name: string; current: Page["entry"] }): JSX.Element {
  const bar = useScrollToCurrent(current);
  return (
    <nav ref={bar} class="side" aria-label="Pages">
      <a class="mark" href="/">
        <svg width="20" height="20" viewBox="0 0 20 20" aria-hidden="true">
          <path fill="currentColor" d="M0 14h20v2H0zM2 7h4v5H2zM8 4h7v8H8z" />
        </svg>
        <span class="clip">{name}</span>
      </a>
      {sidebarGroups().map(({ heading, links }) => (
        <div key={heading}>
          {heading !== "" && (
            <p class="small lo" aria-hidden="true">
              {heading}
            </p>
          )}
          <ul aria-label={heading || undefined}>
            {links.map(({ label, page }) => (
              <li key={page.path}>
                <a href={page.path} aria-current={page.entry === current ? "page" : undefined}>
                  {label} <Count value={page.count?.() ?? null} />
                </a>
              </li>
            ))}
          </ul>
        </div>
      ))}
    </nav>
  );
}

function EntryTabs({ current }: { current: Page }): JSX.Element | null {
  const pages = entryPages(current.entry);
  const bar = useScrollToCurrent(current.path);
  if (pages.length < 2) return null;
  const isCurrent = (page: Page): boolean => `${current.path}/`.startsWith(`${page.path}/`);
  const renderLink = (page: NamedPage): JSX.Element => (
    <a key={page.path} href={page.path} aria-current={isCurrent(page) ? "page" : undefined}>
      {page.name}
    </a>
  );
  const { tabs = [], menu } = Object.groupBy(pages, (page) => (page.isRare && !isCurrent(page) ? "menu" : "tabs"));
  return (
    <nav ref={bar} class="tabs sections" aria-label={current.entry}>
      {tabs.map(renderLink)}
      {menu !== undefined && (
        <Menu label="Advanced" kind="plain">
          {menu.map(renderLink)}
        </Menu>
      )}
    </nav>
  );
}

function AlertCount(): JSX.Element | null {
  const alerts = useQuery<ListAlertsResponse__Output>("/alerts", ["alert"]).value.value?.alerts ?? [];
  if (alerts.length === 0) return null;
  return (
    <a class={alerts.some(({ severity }) => severity === "error") ? "st bad" : "st wait"} href="/alerts">
      {formatCount(alerts.length, "alert")}
    </a>
  );
}

function TaskCount(): JSX.Element | null {
  const open = useQuery<ListTasksResponse__Output>("/tasks?states=open&pageSize=99&fields=tasks.id,nextPageToken", ["task"]).value.value;
  if (open === null || open.tasks.length === 0 || !hasRoleAnywhere("viewer")) return null;
  return (
    <a class="lo" href="/activity?type=task">
      {open.nextPageToken === "" ? formatCount(open.tasks.length, "task") : "99+ tasks"}
    </a>
  );
}

function DataAge(): JSX.Element {
  const now = clock.value;
  return isLive.value ? (
    <span class="st run">Live</span>
  ) : (
    <span class="st wait" title="The data on this page is out of date">
      {formatAge(now - link.value.knownMs)} old
    </span>
  );
}

function OfflineBanner(): JSX.Element | null {
  const now = clock.value;
  const { connected, knownMs } = link.value;
  if (isLive.value || now - knownMs < STALE_MS) return null;
  return (
    <p class="note" role="status">
      <b class="st wait">
        {datacenter || location.hostname} is {connected ? "cut off from the cluster" : "not responding"}.
      </b>{" "}
      The data on this page is <Since ms={knownMs} /> old. It will update automatically when the node is back online.
      <OtherNodes />
    </p>
  );
}

/** Explains why healthy VMs are stopped or pending. */
function ShutdownBanner(): JSX.Element | null {
  const shutdown = cluster.value?.shutdown ?? null;
  if (shutdown === null) return null;
  const { phase, actor, startedAtMs, vms, running, offlineNodes, onlyNode } = shutdown;
  return (
    <p class="note" role="status">
      <b class="st wait">
        {phase === "outage"
          ? "All hosts were powered off."
          : `${actor} shut down ${onlyNode || "the cluster"} at ${formatTime(startedAtMs)}.`}
      </b>{" "}
      {running.length > 0 && `Still running: ${formatNames(running)}. `}
      {formatCount(vms, "VM")} will start when the nodes are back online.
      {offlineNodes.length > 0 && ` Still offline: ${formatNames(offlineNodes)}.`}
    </p>
  );
}

function NoQuorumBanner(): JSX.Element | null {
  if (hasQuorum.value) return null;
  const voters = nodes.value.filter(isVoter).length;
  return (
    <p class="note bad" role="alert">
      <b class="st bad">The cluster has lost quorum.</b> Changes are blocked until at least {Math.floor(voters / 2) + 1} of the {voters}{" "}
      voters can reach each other. Unless HA is paused, HA-protected VMs on isolated nodes are frozen or stopped; other VMs keep running.
      This page shows the last known state. Bring the missing hosts or their network back online, or{" "}
      <DocsLink page="how-to/recovery#quorum-loss">recover without them</DocsLink>.
    </p>
  );
}

/**
 * Offers the other nodes while the serving one is unreachable or cut off. These are buttons, not links, so that nobody copies a URL that logs its
 * recipient in as them.
 */
function OtherNodes(): JSX.Element | null {
  const others = handoverLinks.value.filter(({ url }) => url !== location.origin).toSorted((a, b) => compareNames(a.node, b.node));
  if (others.length === 0) return null;
  return (
    <span class="acts other-nodes">
      {others.map((other) => (
        <button key={other.node} type="button" title={other.url} onClick={() => continueOn(other)}>
          Continue on {other.node}
        </button>
      ))}
    </span>
  );
}

function Count({ value }: { value: number | null }): JSX.Element | null {
  return value === null ? null : <i>{formatNumber(value)}</i>;
}
