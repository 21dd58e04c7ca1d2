/** What stands around each page: places at the side, search and the state of the connection above, and what changes the meaning of everything below. */
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { ListAlertsResponse__Output } from "../../gen/roost/v1/alert.ts";
import type { ListTasksResponse__Output } from "../../gen/roost/v1/task.ts";
import { send } from "../client/api.ts";
import { KeyboardShortcuts } from "./shortcuts.tsx";
import { loadLazyPages, visiblePages, matchPage } from "../pages.tsx";
import { openForm } from "../components/form/button.tsx";
import { clock } from "../components/basics.tsx";
import { path } from "../router.ts";
import { openSearch, Search } from "./search.tsx";
import { caller, cluster, hasQuorum, nodes, canViewCluster, useQuery } from "../client/store.ts";
import { isLive, link } from "../client/event-stream.ts";
import { pluralize, formatAge, formatNumber, formatTime, formatNames } from "../format/text.ts";

/** After this time without the cluster a note says how old the figures are. */
const STALE_MS = 4_000;

export function AppLayout(): JSX.Element {
  const found = matchPage(path.value);
  const clusterName = cluster.value?.name ?? "roost";
  const title = found === null ? "No such page" : found.name || (found.page.name ?? found.page.title ?? "");
  useEffect(() => void (document.title = `${title} · ${clusterName} · roost`), [title, clusterName]);
  useEffect(() => void loadLazyPages(), []);
  return (
    <div class="shell">
      <a class="skip" href="#main">
        To the content
      </a>
      <Sidebar name={clusterName} at={found?.page.under ?? found?.page.path ?? ""} />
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
        <button type="button" class="plain" onClick={() => void logOut()}>
          <span>
            Log out<span class="lo"> {caller.value?.name}</span>
          </span>
        </button>
      </header>
      <main id="main" tabIndex={-1}>
        <NoQuorumBanner />
        <OfflineBanner />
        <ShutdownBanner />
        {openForm.value}
        {found === null ? (
          <h1>There is no page at this address.</h1>
        ) : found.page.isVisible?.() === false ? (
          <h1>Your roles do not show this page.</h1>
        ) : (
          <found.page.view key={path.value} name={found.name} />
        )}
      </main>
      <Search />
      <KeyboardShortcuts />
    </div>
  );
}

async function logOut(): Promise<void> {
  await send("DELETE", "/session").catch((thrown: unknown) =>
    alert(`You are logged out of this browser, but the session stays valid until it expires: ${(thrown as Error).message}`),
  );
  location.reload();
}

function Sidebar({ name, at }: { name: string; at: string }): JSX.Element {
  const groups = Map.groupBy(visiblePages(), (page) => page.group ?? 0);
  // On a phone the places are a bar that is wider than the window.
  const bar = useRef<HTMLElement>(null);
  useEffect(() => {
    const left = bar.current?.querySelector<HTMLElement>("[aria-current]")?.offsetLeft ?? 0;
    bar.current?.scrollTo({ left: left - innerWidth / 2 });
  }, [at]);
  return (
    <nav ref={bar} class="side" aria-label="Pages">
      <a class="mark" href="/">
        <svg width="20" height="20" viewBox="0 0 20 20" aria-hidden="true">
          <path fill="currentColor" d="M0 14h20v2H0zM2 7h4v5H2zM8 4h7v8H8z" />
        </svg>
        <span class="clip">{name}</span>
      </a>
      {[...groups].map(([group, pages]) => (
        <ul key={group}>
          {pages.map((page) => (
            <li key={page.path}>
              <a href={page.path} aria-current={at === page.path || at.startsWith(`${page.path}/`) ? "page" : undefined}>
                {page.name} {page.count !== undefined && <i>{formatNumber(page.count())}</i>}
              </a>
            </li>
          ))}
        </ul>
      ))}
    </nav>
  );
}

function AlertCount(): JSX.Element | null {
  const alerts = useQuery<ListAlertsResponse__Output>("/alerts", ["alert"]).value.value?.alerts ?? [];
  if (alerts.length === 0) return null;
  return (
    <a class={alerts.some(({ severity }) => severity === "error") ? "st bad" : "st wait"} href="/alerts">
      {pluralize(alerts.length, "alert")}
    </a>
  );
}

function TaskCount(): JSX.Element | null {
  const open = useQuery<ListTasksResponse__Output>("/tasks?states=open&pageSize=99&fields=tasks.id,nextPageToken", ["task"]).value.value;
  if (open === null || open.tasks.length === 0) return null;
  return (
    <a class="lo" href="/tasks">
      {open.nextPageToken === "" ? pluralize(open.tasks.length, "task") : "99+ tasks"}
    </a>
  );
}

function DataAge(): JSX.Element {
  const now = clock.value;
  return isLive.value ? (
    <span class="st run">Live</span>
  ) : (
    <span class="st wait" title="What you see is not the present state">
      {formatAge(now - link.value.knownMs)} old
    </span>
  );
}

function OfflineBanner(): JSX.Element | null {
  const now = clock.value;
  const { connected, knownMs } = link.value;
  if (isLive.value || now - knownMs < STALE_MS || !hasQuorum.value) return null;
  return (
    <p class="note" role="status">
      <b class="st wait">{connected ? `${location.hostname} is cut off from the cluster.` : `${location.hostname} does not answer.`}</b>{" "}
      What you see is {formatAge(now - knownMs)} old. The page goes on by itself when the node is back. Every other voter serves it, too.
    </p>
  );
}

/** Why VMs are off, or wait, although nothing is wrong with them. */
function ShutdownBanner(): JSX.Element | null {
  const shutdown = cluster.value?.shutdown ?? null;
  if (shutdown === null) return null;
  const { phase, actor, startedAtMs, vms, running, offlineNodes } = shutdown;
  return (
    <p class="note" role="status">
      <b class="st wait">{phase === "outage" ? "All hosts were off." : `${actor} shut the cluster down at ${formatTime(startedAtMs)}.`}</b>{" "}
      {running.length > 0 && `Not off yet: ${formatNames(running)}. `}
      {pluralize(vms, "VM")} will run again when the nodes are back.
      {offlineNodes.length > 0 && ` Still away: ${formatNames(offlineNodes)}.`}
    </p>
  );
}

function NoQuorumBanner(): JSX.Element | null {
  if (hasQuorum.value) return null;
  const voters = nodes.value.filter((node) => node.role === "voter" || node.role === "witness").length;
  return (
    <p class="note bad" role="alert">
      <b class="st bad">No majority of the {voters} voters.</b> VMs under HA stand still or have stopped where their node is alone; all
      others run on. Nothing can be changed until enough voters answer again: bring their hosts or their network back. If they are lost for
      good, <code>roost cluster recover --help</code> on a node that is left says how to go on without them. What you see is the last known
      state.
    </p>
  );
}
