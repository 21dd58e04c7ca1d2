/** The web UI's cluster state as signals: fetched once, then updated by events. Only measurements and progress are polled. */
import { computed, type ReadonlySignal, signal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import { type Role, ROLES } from "../../model/access/rbac.ts";
import type { GetClusterResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { GetCallerResponse__Output } from "../../gen/roost/v1/user.ts";
import type { ListNodesResponse__Output, Node__Output } from "../../gen/roost/v1/node.ts";
import type { ListVmsResponse__Output, Vm__Output } from "../../gen/roost/v1/vm.ts";
import { read, ApiError, send } from "./api.ts";
import { type Event, followEvents, isLive } from "./event-stream.ts";
import { byName } from "../format/text.ts";

export type Vm = Vm__Output;
export type Node = Node__Output;

const ROW = ["id", "name", "state", "stateSinceMs", "desired", "node", "reason", "pendingReasons", "revision"] as const;
const ROW_DEFINITION = ["cpus", "memoryMib", "vdc", "labels", "protected"] as const;
const ROW_FIELDS = [...ROW, "addresses.ip", ...ROW_DEFINITION.map((field) => `definition.${field}`)].map((field) => `vms.${field}`);

/** What lists and maps show of a VM. The page knows this of every VM, and reads the rest when it is needed: that is five times as much. */
export interface VmRow extends Pick<Vm, (typeof ROW)[number]> {
  addresses: readonly { ip: string }[];
  definition: Pick<NonNullable<Vm["definition"]>, (typeof ROW_DEFINITION)[number]> | null;
}

/** By id, in the order of their names. It always has all of them, so that no total is wrong. */
export const vms = signal<ReadonlyMap<string, VmRow>>(new Map());
export const vmsByName = computed(() => new Map([...vms.value.values()].map((vm) => [vm.name, vm])));
/** By the name of their node, the largest first. */
export const vmsByNode = computed(() => {
  const groups = Map.groupBy(vms.value.values(), (vm) => vm.node);
  groups.delete("");
  for (const group of groups.values()) group.sort((a, b) => (b.definition?.memoryMib ?? 0) - (a.definition?.memoryMib ?? 0));
  return groups;
});
/** Without those that were removed, by name. */
export const nodes = signal<readonly Node[]>([]);
export const cluster = signal<GetClusterResponse__Output | null>(null);
export const caller = signal<GetCallerResponse__Output | null>(null);
/** loading until all of the above is there; out: the user has to log in. */
export const phase = signal<"loading" | "out" | "ready">("loading");
/** Why the page could not begin yet. */
export const problem = signal<ApiError | null>(null);

/** Nothing can be changed without a majority. Every button that writes says this in place of its action. */
export const hasQuorum = computed(() => cluster.value?.hasQuorum !== false);

/** Whether the user has a role in a vdc, or (null) in the whole cluster. The API checks it again. */
export function hasRole(role: Role, vdc: string | null): boolean {
  const { role: whole = "", vdcs = {} } = caller.value?.grants ?? {};
  const has = (given: string | undefined): boolean => ROLES.indexOf(given as Role) >= ROLES.indexOf(role);
  return has(whole) || (vdc !== null && has(vdcs[vdc]));
}

/** In the whole cluster, or in one vdc at least. */
export function hasRoleAnywhere(role: Role): boolean {
  return [null, ...Object.keys(caller.value?.grants?.vdcs ?? {})].some((vdc) => hasRole(role, vdc));
}

export function getVdcName(vm: VmRow): string {
  return vm.definition?.vdc || "default";
}

export async function fetchVm({ id }: VmRow): Promise<Vm> {
  return (await read<{ vm: Vm }>(`/vms/${id}`)).vm;
}

/** At most this many changed VMs are asked for in one request, because addresses must not be too long. */
const BATCH_SIZE = 200;
/** If more have changed, the whole list is read. */
const MAX_CHANGED = 2_000;
const RETRY_MS = 1_000;
/** Changes within this time are read together. */
const COALESCE_MS = 150;
/** Each fetch is followed by a pause of this multiple of its duration, so that constant changes cannot overload the node. */
const PAUSE_FACTOR = { first: 3, most: 12 };
const MAX_PAUSE_MS = 30_000;

type Listener = (event: Event) => void;
const listeners = new Set<Listener>();

/** Tells every new event, until the function that it returns is called. */
export function listen(listener: Listener): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Reads everything, then follows the events until the user is logged out. */
export async function start(): Promise<void> {
  const revision = await initialLoad();
  if (revision === null) return logOut();
  phase.value = "ready";
  listeners.add(createVmRefresher());
  listeners.add(reloadOn(loadNodes, (event) => /^(node|vm|cluster)\b/.test(event.kind)));
  const askCluster = coalesce(loadCluster);
  listeners.add((event) => void (/^(node|cluster)\b/.test(event.kind) && askCluster()));
  // Without a majority there are no events that could tell of it.
  isLive.subscribe(askCluster);
  setInterval(() => void ((!isLive.value || !hasQuorum.value) && askCluster()), 2 * RETRY_MS);
  const dispatch = (event: Event): void => listeners.forEach((listener) => listener(event));
  await followEvents(revision, { onEvent: dispatch, resync, onLogout: logOut });
}

/** What pages read beside the signals. */
const refreshers = new Set<() => void>();

/** Events were missed, so anything may have changed. */
async function resync(): Promise<number> {
  const revision = await loadAll();
  for (const ask of refreshers) ask();
  return revision;
}

/** Tries until the node answers. Returns the revision of what was read; null: the user has to log in. */
async function initialLoad(): Promise<number | null> {
  for (;;) {
    try {
      caller.value = await read<GetCallerResponse__Output>("/caller");
      return await loadAll();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (error.status === 401) return null;
      problem.value = error;
    }
    await new Promise((done) => setTimeout(done, RETRY_MS));
  }
}

function logOut(): void {
  phase.value = "out";
}

/** Returns the revision from which on events may say something new. */
async function loadAll(): Promise<number> {
  const [revision] = await Promise.all([loadVms(), loadNodes(), loadCluster()]);
  return revision;
}

/** Whoever works in single vdcs only sees neither nodes nor the cluster. */
export function canViewCluster(): boolean {
  return hasRole("viewer", null);
}

async function loadNodes(): Promise<void> {
  if (!canViewCluster()) return;
  const all = await readAll<ListNodesResponse__Output, Node>("/nodes", (page) => page.nodes);
  nodes.value = all.rows.filter((node) => node.state !== "removed").toSorted(byName);
}

async function loadCluster(): Promise<void> {
  if (!canViewCluster()) return;
  cluster.value = await read<GetClusterResponse__Output>("/cluster");
}

/** Returns the revision of the state that the list shows. */
async function loadVms(): Promise<number> {
  const { rows, revision } = await readVms([]);
  storeVms(rows);
  return revision;
}

/** @param ids empty: all */
function readVms(ids: readonly string[]): Promise<{ rows: VmRow[]; revision: number }> {
  const query = [`fields=${ROW_FIELDS.join()},nextPageToken,read`, ...ids.map((id) => `ids=${id}`)].join("&");
  return readAll(`/vms?${query}`, (page: ListVmsResponse__Output) => page.vms);
}

/** Sorting is quick when nearly all are in order already. */
function storeVms(rows: VmRow[]): void {
  vms.value = new Map(rows.sort(byName).map((vm) => [vm.id, vm]));
}

interface Page {
  nextPageToken: string;
  read: { revision: number } | null;
}

/** All pages of a list, with the revision of the first: events after it may concern any of them. */
export async function readAll<P extends Page, Row>(path: string, rowsOf: (page: P) => Row[]): Promise<{ rows: Row[]; revision: number }> {
  const first = await read<P>(path);
  const rows = [...rowsOf(first)];
  for (let page = first; page.nextPageToken;) {
    page = await read<P>(path, { pageToken: page.nextPageToken });
    rows.push(...rowsOf(page));
  }
  return { rows, revision: first.read?.revision ?? 0 };
}

/** Reads the VMs again of which events tell. */
function createVmRefresher(): Listener {
  const changed = new Set<string>();
  const loadThese = async (ids: readonly string[]): Promise<void> => {
    if (ids.length > MAX_CHANGED) return void (await loadVms());
    const fresh = new Map<string, VmRow | null>(ids.map((id) => [id, null]));
    for (let at = 0; at < ids.length; at += BATCH_SIZE)
      for (const vm of (await readVms(ids.slice(at, at + BATCH_SIZE))).rows) fresh.set(vm.id, vm);
    const next = new Map(vms.value);
    for (const [id, vm] of fresh) {
      if (vm === null) next.delete(id);
      else next.set(id, vm);
    }
    storeVms([...next.values()]);
  };
  const load = coalesce(async () => {
    const ids = [...changed];
    changed.clear();
    try {
      await loadThese(ids);
    } catch (error) {
      // Their events do not come again.
      for (const id of ids) changed.add(id);
      throw error;
    }
  });
  return (event) => {
    const id = eventVmId(event);
    if (id === null) return;
    changed.add(id);
    load();
  };
}

/** The id of the VM that an event is about; null: it is about none. */
export function eventVmId({ kind, subjectId, objectId }: Event): string | null {
  if (kind.startsWith("vm.")) return subjectId;
  return vms.value.has(objectId) ? objectId : null;
}

function reloadOn(load: () => Promise<unknown>, concerns: (event: Event) => boolean): Listener {
  const ask = coalesce(load);
  return (event) => {
    if (concerns(event)) ask();
  };
}

/** Serializes and coalesces fetches, so a stale response never replaces a newer one. Failures keep the old data and retry. */
export function coalesce(load: () => Promise<unknown>): () => void {
  let isRequested = false;
  let busy = false;
  const run = async (): Promise<void> => {
    busy = true;
    // The other events of the same message come first.
    await Promise.resolve();
    for (let rest = PAUSE_FACTOR.first; isRequested; rest = Math.min(PAUSE_FACTOR.most, rest + 1)) {
      isRequested = false;
      const startedMs = performance.now();
      const failed = await load().then(
        () => false,
        (error: unknown) => error instanceof ApiError && error.isTransient,
      );
      isRequested ||= failed;
      const restMs = failed ? RETRY_MS : Math.max(COALESCE_MS, Math.min(MAX_PAUSE_MS, (performance.now() - startedMs) * rest));
      await new Promise((done) => setTimeout(done, restMs));
    }
    busy = false;
  };
  return () => {
    isRequested = true;
    if (!busy) void run();
  };
}

/** In place of a kind of event, for what changes without one: measurements and progress. */
export const PERIODIC = "time";
const POLL_MS = 5_000;

/** The events after which something is read again: the beginning of their kind, or a test. */
type RefreshTriggers = readonly (string | ((event: Event) => boolean))[];

/** What one page needs beside the signals above. */
export interface QueryResult<T> {
  value: T | null;
  error: ApiError | null;
}

/**
 * Reads `path` for as long as the component is shown, and again after each event whose kind begins with one of `kinds` (`vm`, `node`, `task`). An empty
 * path reads nothing.
 * @param question for previews, which are read by POST
 */
export function useQuery<T>(path: string, kinds: RefreshTriggers, question?: object): ReadonlySignal<QueryResult<T>> {
  const key = question === undefined || path === "" ? path : `${path} ${JSON.stringify(question)}`;
  return useLoader(key, kinds, (left) => (question === undefined ? read<T>(path, {}, left) : send<T>("POST", path, question, left)));
}

/** The same for what takes several requests. It begins anew when `key` changes. `left` tells the node that nobody waits for the answer any more. */
export function useLoader<T>(key: string, kinds: RefreshTriggers, load: (left: AbortSignal) => Promise<T>): ReadonlySignal<QueryResult<T>> {
  const reading = useMemo(() => signal<QueryResult<T>>({ value: null, error: null }), [key]);
  useEffect(() => {
    if (key === "") return;
    const left = new AbortController();
    const ask = coalesce(async () => {
      try {
        if (!left.signal.aborted) reading.value = { value: await load(left.signal), error: null };
      } catch (error) {
        if (error instanceof ApiError) reading.value = { value: reading.value.value, error };
        throw error;
      }
    });
    ask();
    refreshers.add(ask);
    const timer = kinds.includes(PERIODIC) ? setInterval(() => document.hidden || ask(), POLL_MS) : undefined;
    const stop = listen(
      (event) => void (kinds.some((kind) => (typeof kind === "string" ? event.kind.startsWith(kind) : kind(event))) && ask()),
    );
    return () => {
      left.abort();
      refreshers.delete(ask);
      clearInterval(timer);
      stop();
    };
  }, [key]);
  return reading;
}
