/** The web UI's cluster state as signals: fetched once, then updated by events. Only measurements and progress are polled. */
import { computed, type ReadonlySignal, type Signal, signal } from "@preact/signals";
import { useEffect, useLayoutEffect, useMemo } from "preact/hooks";
import { runInBackground } from "../../base/failures.ts";
import { sleep } from "./sleep.ts";
import { includesRole, type Role } from "../../model/access/rbac.ts";
import type { GetClusterResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { GetCallerResponse__Output } from "../../gen/roost/v1/user.ts";
import type { ListNodesResponse__Output, Node__Output } from "../../gen/roost/v1/node.ts";
import type { ListVmsResponse__Output, Vm__Output } from "../../gen/roost/v1/vm.ts";
import { read, ApiError, send } from "./api.ts";
import { type Event, followEvents, isLive, link } from "./event-stream.ts";
import { acceptHandover, HANDOVER_REFRESH_MS, loadHandoverLinks } from "./handover.ts";
import { byName } from "../format/text.ts";

export type Vm = Vm__Output;
export type Node = Node__Output;

const ROW = [
  "id",
  "name",
  "formerNames",
  "state",
  "stateSinceMs",
  "startedAtMs",
  "haEnabled",
  "overheadMib",
  "desired",
  "node",
  "reason",
  "asleep",
  "pendingReasons",
  "lastBackupAtMs",
  "lastRestoreTestAtMs",
  "revision",
] as const;
const ROW_DEFINITION = ["cpus", "cpuShare", "memoryMib", "vdc", "labels", "protected", "hugePages", "backup", "firmware"] as const;
const ROW_FIELDS = [...ROW, "addresses.ip", "definition.ha.maxLoss", ...ROW_DEFINITION.map((field) => `definition.${field}`)].map(
  (field) => `vms.${field}`,
);

/** The fields that lists and maps show. They are loaded for every VM; the full VM is five times larger and is fetched on demand. */
export interface VmRow extends Pick<Vm, (typeof ROW)[number]> {
  addresses: readonly { ip: string }[];
  definition: (Pick<NonNullable<Vm["definition"]>, (typeof ROW_DEFINITION)[number]> & { ha?: { maxLoss: string } | null }) | null;
}

/** In a large cluster the VMs arrive last. Until then `vms` is empty, and only the pages that do without them are drawn. */
export const areVmsLoaded = signal(false);
/** By id, sorted by name. It is never partial, so totals are always correct. */
export const vms = signal<ReadonlyMap<string, VmRow>>(new Map());
export const vmsByName = computed(() => new Map([...vms.value.values()].map((vm) => [vm.name, vm])));
/** By node name, largest VM first. */
export const vmsByNode = computed(() => {
  const groups = Map.groupBy(vms.value.values(), (vm) => vm.node);
  groups.delete("");
  for (const group of groups.values()) group.sort((a, b) => (b.definition?.memoryMib ?? 0) - (a.definition?.memoryMib ?? 0));
  return groups;
});
/** Sorted by name, excluding removed nodes. */
export const nodes = signal<readonly Node[]>([]);
export const cluster = signal<GetClusterResponse__Output | null>(null);
export const caller = signal<GetCallerResponse__Output | null>(null);
/** `loading` until the caller, the nodes and the cluster are known. `out`: the user must log in. */
export const phase = signal<"loading" | "out" | "ready">("loading");
/** Why the initial load is failing. */
export const problem = signal<ApiError | null>(null);

/** Changes need a quorum. Without one, every button that writes is blocked and says why. */
export const hasQuorum = computed(() => cluster.value?.hasQuorum !== false);

/** Whether the user has the role in a vdc, or cluster-wide if `vdc` is null. Only for display: the API enforces it. */
export function hasRole(role: Role, vdc: string | null): boolean {
  const { role: whole = "", vdcs = {} } = caller.value?.grants ?? {};
  return includesRole(whole, role) || (vdc !== null && includesRole(vdcs[vdc], role));
}

/** Whether the user may use the console and the power of a VM. Only the `user` role shows a VM to somebody who may not view its vdc. */
export function canUseVm(vm: VmRow): boolean {
  const vdc = getVdcName(vm);
  return hasRole("user", vdc) || !hasRole("viewer", vdc) || Object.hasOwn(caller.value?.grants?.vms ?? {}, vm.name);
}

/** Cluster-wide, or in at least one vdc. */
export function hasRoleAnywhere(role: Role): boolean {
  return [null, ...Object.keys(caller.value?.grants?.vdcs ?? {})].some((vdc) => hasRole(role, vdc));
}

/** The vdcs in which the user has the role, with `default` first. For a cluster-wide role, that is only a part of them. */
export function listOwnVdcs(role: Role): string[] {
  return [...new Set(["default", ...Object.keys(caller.value?.grants?.vdcs ?? {})])].filter((vdc) => hasRole(role, vdc));
}

/** A vdc in which the user can create things, `default` if possible. */
export function findOperatedVdc(): string | null {
  return listOwnVdcs("operator")[0] ?? null;
}

export function getVdcName(vm: VmRow): string {
  return vm.definition?.vdc || "default";
}

export async function fetchVm({ id }: VmRow): Promise<Vm> {
  return (await read<{ vm: Vm }>(`/vms/${id}`)).vm;
}

/** The most VM ids in one request, to keep the URL short. */
const BATCH_SIZE = 200;
/** If more VMs have changed, the whole list is reloaded. */
const MAX_CHANGED = 2_000;
const RETRY_MS = 1_000;
/** Changes within this interval are fetched together. */
const COALESCE_MS = 150;
/** Each fetch is followed by a pause of this multiple of its duration, so that constant changes cannot overload the node. */
const PAUSE_FACTOR = { first: 3, most: 12 };
const MAX_PAUSE_MS = 30_000;

type Listener = (event: Event) => void;
const listeners = new Set<Listener>();

/** Subscribes to new events. Returns a function that unsubscribes. */
export function listen(listener: Listener): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Loads the state, then follows events until the session ends. */
export async function start(): Promise<void> {
  await acceptHandover();
  const revision = await initialLoad();
  if (revision === null) return logOut();
  listeners.add(createVmRefresher());
  listeners.add(reloadOn(loadNodes, (event) => /^(node|vm|cluster)\b/.test(event.kind)));
  const askCluster = coalesce(loadCluster);
  listeners.add((event) => void (/^(node|cluster)\b/.test(event.kind) && askCluster()));
  // No event reports the loss of quorum, because events need one.
  isLive.subscribe(askCluster);
  setInterval(() => void ((!isLive.value || !hasQuorum.value) && askCluster()), 2 * RETRY_MS);
  const refreshHandover = coalesce(loadHandoverLinks);
  listeners.add((event) => void (/^(node|cluster)\b/.test(event.kind) && refreshHandover()));
  isLive.subscribe(refreshHandover);
  const handoverTimer = setInterval(refreshHandover, HANDOVER_REFRESH_MS);
  const stopFollowingRoles = followRoles();
  const dispatch = (event: Event): void => listeners.forEach((listener) => listener(event));
  await followEvents(revision, { onEvent: dispatch, resync, onLogout: logOut });
  clearInterval(handoverTimer);
  stopFollowingRoles();
}

const ROLES_REFRESH_MS = 30_000;

/** Tenants get no events about themselves, so this also asks now and then, and after a refusal. Returns a function that stops it. */
function followRoles(): () => void {
  let loaded = JSON.stringify(caller.value?.grants);
  const ask = coalesce(async () => {
    const fresh = await read<GetCallerResponse__Output>("/caller");
    if (JSON.stringify(fresh) !== JSON.stringify(caller.value)) caller.value = fresh;
    if (JSON.stringify(fresh.grants) === loaded) return;
    if (!canViewCluster()) [nodes.value, cluster.value] = [[], null];
    await resync();
    loaded = JSON.stringify(fresh.grants);
  });
  const timer = setInterval(() => document.hidden || ask(), ROLES_REFRESH_MS);
  addEventListener("focus", ask);
  const stops = [
    listen(({ kind }) => void (kind.startsWith("user") && ask())),
    shownErrors.subscribe((errors) => void (errors.some((error) => error?.status === 403) && ask())),
  ];
  return () => {
    clearInterval(timer);
    removeEventListener("focus", ask);
    for (const stop of stops) stop();
  };
}

/** The refresh functions of the active `useLoader` hooks. */
const refreshers = new Set<() => void>();

/** Events were missed, so anything may have changed. */
async function resync(): Promise<number> {
  const revision = await loadAll();
  for (const ask of refreshers) ask();
  return revision;
}

/** Retries until the node responds. Returns the loaded revision, or null if the user must log in. */
async function initialLoad(): Promise<number | null> {
  for (;;) {
    try {
      caller.value = await read<GetCallerResponse__Output>("/caller");
      // Pages may have been drawn during an earlier attempt.
      return await (problem.peek() === null ? loadAll() : resync());
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (error.status === 401) return null;
      problem.value = error;
      link.value = { ...link.peek(), connected: false };
    }
    await sleep(RETRY_MS);
  }
}

function logOut(): void {
  phase.value = "out";
}

/** Returns the revision from which to follow events. */
async function loadAll(): Promise<number> {
  const loadFrame = async (): Promise<void> => {
    await Promise.all([loadNodes(), loadCluster()]);
    if (phase.value === "loading") phase.value = "ready";
  };
  const [revision] = await Promise.all([loadVms(), loadFrame()]);
  return revision;
}

/** Users who only have roles in vdcs see neither the nodes nor the cluster. */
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

/** Returns the revision of the loaded list. */
async function loadVms(): Promise<number> {
  const { rows, revision } = await readVms([]);
  storeVms(rows);
  areVmsLoaded.value = true;
  return revision;
}

/** @throws ApiError if they could not be loaded */
export async function waitForVms(): Promise<void> {
  while (!areVmsLoaded.value) {
    if (problem.value !== null) throw problem.value;
    await sleep(COALESCE_MS);
  }
}

/** @param ids empty for all VMs */
function readVms(ids: readonly string[]): Promise<{ rows: VmRow[]; revision: number }> {
  const query = ["brief=true", `fields=${ROW_FIELDS.join()},nextPageToken,read`, ...ids.map((id) => `ids=${id}`)].join("&");
  return readAll(`/vms?${query}`, (page: ListVmsResponse__Output) => page.vms);
}

/** Sorting on every update is cheap, because the rows are almost in order. */
function storeVms(rows: VmRow[]): void {
  vms.value = new Map(rows.sort(byName).map((vm) => [vm.id, vm]));
}

export interface Page {
  nextPageToken: string;
  read: { revision: number } | null;
}

/** Fetches every page of a list. Returns the first page's revision, because later events may affect any row. */
export async function readAll<P extends Page, Row>(path: string, rowsOf: (page: P) => Row[]): Promise<{ rows: Row[]; revision: number }> {
  const list = await read<P>(path);
  return { rows: rowsOf(list), revision: list.read?.revision ?? 0 };
}

/** Returns a listener that refetches the VMs that events mention. */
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
      // Their events are not repeated, so remember them for the retry.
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

/** The id of the VM that an event concerns, or null. */
export function eventVmId({ kind, subjectId, objectId }: Event): string | null {
  if (kind.startsWith("vm.")) return subjectId;
  return [subjectId, objectId].find((id) => vms.value.has(id)) ?? null;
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
    // Let the other events of the same message arrive first.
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
      await sleep(restMs);
    }
    busy = false;
  };
  return () => {
    isRequested = true;
    if (!busy) runInBackground("refreshing", run());
  };
}

/** A refresh trigger for data that changes without events, such as measurements and progress. */
export const PERIODIC = "time";
const POLL_MS = 5_000;

/** The events that trigger a refetch: prefixes of their kind, or predicates. */
export type RefreshTriggers = readonly (string | ((event: Event) => boolean))[];

/** The results of the mounted `useLoader` hooks. */
const activeQueries = signal<readonly ReadonlySignal<QueryResult<unknown>>[]>([]);
/** The errors that an `ErrorMessage` is showing. */
export const shownErrors = signal<readonly (ApiError | null)[]>([]);
/** A failure that its page does not show. The layout does, so that missing data never looks like no data. */
export const unshownError = computed(() =>
  activeQueries.value
    .map(({ value }) => value.error)
    .find((error) => error !== null && error.status !== 404 && !shownErrors.value.includes(error)),
);

/** Keeps an item in a list while the component is mounted. */
export function useListed<T>(list: Signal<readonly T[]>, item: T): void {
  useLayoutEffect(() => {
    list.value = [...list.peek(), item];
    return () => void (list.value = list.peek().toSpliced(list.peek().indexOf(item), 1));
  }, [item]);
}

/** Data that one page needs in addition to the signals above. */
export interface QueryResult<T> {
  value: T | null;
  error: ApiError | null;
}

/**
 * Fetches `path` while the component is mounted, and again after each event whose kind starts with one of `kinds` (`vm`, `node`, `task`). An empty
 * path fetches nothing.
 * @param question the request body of a preview, which uses POST
 */
export function useQuery<T>(path: string, kinds: RefreshTriggers, question?: object): ReadonlySignal<QueryResult<T>> {
  const key = question === undefined || path === "" ? path : `${path} ${JSON.stringify(question)}`;
  return useLoader(key, kinds, (left) => (question === undefined ? read<T>(path, {}, left) : send<T>("POST", path, question, left)));
}

/** Like `useQuery`, for data that takes several requests. It restarts when `key` changes. `left` aborts when the result is no longer needed. */
export function useLoader<T>(key: string, kinds: RefreshTriggers, load: (left: AbortSignal) => Promise<T>): ReadonlySignal<QueryResult<T>> {
  const reading = useMemo(() => signal<QueryResult<T>>({ value: null, error: null }), [key]);
  useListed(activeQueries, reading);
  useEffect(() => {
    if (key === "") return;
    const left = new AbortController();
    const ask = coalesce(async () => {
      try {
        if (!left.signal.aborted) reading.value = { value: await load(left.signal), error: null };
      } catch (error) {
        reading.value = { value: reading.value.value, error: error instanceof ApiError ? error : new ApiError(500, String(error), {}) };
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
