/**
 * What the pages know of the cluster: read once, then kept up to date by the events. Only measurements and progress are asked for again without an
 * event. A page reads signals, and is drawn again when they change.
 */
import { computed, type ReadonlySignal, signal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import { type Role, ROLES } from "../model/access/rights.ts";
import type { GetClusterResponse__Output } from "../gen/roost/v1/cluster.ts";
import type { GetCallerResponse__Output } from "../gen/roost/v1/user.ts";
import type { ListNodesResponse__Output, Node__Output } from "../gen/roost/v1/node.ts";
import type { ListVmsResponse__Output, Vm__Output } from "../gen/roost/v1/vm.ts";
import { read, Refusal, send } from "./api.ts";
import { type Event, follow, isLive } from "./stream.ts";

export type Vm = Vm__Output;
export type Node = Node__Output;

/** By id. */
export const vms = signal<ReadonlyMap<string, Vm>>(new Map());
export const vmsByName = computed(() => new Map([...vms.value.values()].map((vm) => [vm.name, vm])));
/** Without those that were removed, by name. */
export const nodes = signal<readonly Node[]>([]);
export const cluster = signal<GetClusterResponse__Output | null>(null);
export const caller = signal<GetCallerResponse__Output | null>(null);
/** loading until all of the above is there; out: the user has to log in. */
export const phase = signal<"loading" | "out" | "ready">("loading");
/** Why the page could not begin yet. */
export const problem = signal<Refusal | null>(null);

/** Nothing can be changed without a majority. Every button that writes says this in place of its action. */
export const hasQuorum = computed(() => cluster.value?.hasQuorum !== false);

/** Whether the user has a role in a vdc, or (null) in the whole cluster. The API checks it again. */
export function may(role: Role, vdc: string | null): boolean {
  const { role: whole = "", vdcs = {} } = caller.value?.grants ?? {};
  const has = (given: string | undefined): boolean => ROLES.indexOf(given as Role) >= ROLES.indexOf(role);
  return has(whole) || (vdc !== null && has(vdcs[vdc]));
}

/** In the whole cluster, or in one vdc at least. */
export function mayAnywhere(role: Role): boolean {
  return [null, ...Object.keys(caller.value?.grants?.vdcs ?? {})].some((vdc) => may(role, vdc));
}

export function vdcOf(vm: Vm): string {
  return vm.definition?.vdc || "default";
}

/** At most this many changed VMs are asked for by their ids, because addresses must not be too long. For more the list is read. */
const TOGETHER = 200;
const RETRY_MS = 1_000;
/** Changes within this time are read together. */
const GATHER_MS = 150;
/** The pause after a reading is so many times as long as the reading was: in a large cluster something changes all the time. */
const REST = 3;
const MOST_REST_MS = 10_000;

type Listener = (event: Event) => void;
const listeners = new Set<Listener>();

/** Tells every new event, until the function that it returns is called. */
export function listen(listener: Listener): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Reads everything, then follows the events until the user is logged out. */
export async function start(): Promise<void> {
  const revision = await begin();
  if (revision === null) return logOut();
  phase.value = "ready";
  listeners.add(gatherVms());
  listeners.add(again(loadNodes, (event) => /^(node|vm|cluster)\b/.test(event.kind)));
  const askCluster = gathered(loadCluster);
  listeners.add((event) => void (/^(node|cluster)\b/.test(event.kind) && askCluster()));
  // Without a majority there are no events that could tell of it.
  isLive.subscribe(askCluster);
  setInterval(() => void ((!isLive.value || !hasQuorum.value) && askCluster()), 2 * RETRY_MS);
  const told = (event: Event): void => listeners.forEach((listener) => listener(event));
  await follow(revision, { told, readAgain: loadAll, loggedOut: logOut });
}

/** Tries until the node answers. Returns the revision of what was read; null: the user has to log in. */
async function begin(): Promise<number | null> {
  for (;;) {
    try {
      caller.value = await read<GetCallerResponse__Output>("/caller");
      return await loadAll();
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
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
export function seesCluster(): boolean {
  return may("viewer", null);
}

async function loadNodes(): Promise<void> {
  if (!seesCluster()) return;
  const all = await readAll<ListNodesResponse__Output, Node>("/nodes", (page) => page.nodes);
  nodes.value = all.rows
    .filter((node) => node.state !== "removed")
    .toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

async function loadCluster(): Promise<void> {
  if (!seesCluster()) return;
  cluster.value = await read<GetClusterResponse__Output>("/cluster");
}

/** Returns the revision of the state that the list shows. */
async function loadVms(): Promise<number> {
  const { rows, revision } = await readAll<ListVmsResponse__Output, Vm>("/vms", (page) => page.vms);
  vms.value = new Map(rows.map((vm) => [vm.id, vm]));
  return revision;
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
function gatherVms(): Listener {
  const changed = new Set<string>();
  const loadThese = async (ids: readonly string[]): Promise<void> => {
    if (ids.length > TOGETHER) return void (await loadVms());
    const { rows } = await readAll<ListVmsResponse__Output, Vm>(`/vms?${ids.map((id) => `ids=${id}`).join("&")}`, (page) => page.vms);
    const next = new Map(vms.value);
    const fresh = new Map(rows.map((vm) => [vm.id, vm]));
    for (const id of ids) {
      const vm = fresh.get(id);
      if (vm === undefined) next.delete(id);
      else next.set(id, vm);
    }
    vms.value = next;
  };
  const load = gathered(async () => {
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
    const id = event.kind.startsWith("vm.") ? event.subjectId : event.objectId;
    if (!event.kind.startsWith("vm.") && !vms.value.has(id)) return;
    changed.add(id);
    load();
  };
}

function again(load: () => Promise<unknown>, concerns: (event: Event) => boolean): Listener {
  const ask = gathered(load);
  return (event) => {
    if (concerns(event)) ask();
  };
}

/**
 * One reading at a time, so that an old answer never replaces a newer one. What is asked for meanwhile is one more reading after it. A reading that takes
 * long is repeated seldom. One that got no answer is tried again; until then the page keeps what it knows.
 */
function gathered(load: () => Promise<unknown>): () => void {
  let asked = false;
  let busy = false;
  const run = async (): Promise<void> => {
    busy = true;
    // The other events of the same message come first.
    await Promise.resolve();
    while (asked) {
      asked = false;
      const beganMs = performance.now();
      const failed = await load().then(
        () => false,
        (error: unknown) => error instanceof Refusal && error.mayPass,
      );
      asked ||= failed;
      const restMs = failed ? RETRY_MS : Math.max(GATHER_MS, Math.min(MOST_REST_MS, (performance.now() - beganMs) * REST));
      await new Promise((done) => setTimeout(done, restMs));
    }
    busy = false;
  };
  return () => {
    asked = true;
    if (!busy) void run();
  };
}

/** In place of a kind of event, for what changes without one: measurements and progress. */
export const TIME = "time";
const TIME_MS = 5_000;

/** What one page needs beside the signals above. */
export interface Reading<T> {
  value: T | null;
  refusal: Refusal | null;
}

/**
 * Reads `path` for as long as the component is shown, and again after each event whose kind begins with one of `kinds` (`vm`, `node`, `task`). An empty
 * path reads nothing.
 * @param question for previews, which are read by POST
 */
export function useReading<T>(path: string, kinds: readonly string[], question?: object): ReadonlySignal<Reading<T>> {
  const key = question === undefined || path === "" ? path : `${path} ${JSON.stringify(question)}`;
  return useLoading(key, kinds, () => (question === undefined ? read<T>(path) : send<T>("POST", path, question)));
}

/** The same for what takes several requests. It begins anew when `key` changes. */
export function useLoading<T>(key: string, kinds: readonly string[], load: () => Promise<T>): ReadonlySignal<Reading<T>> {
  const reading = useMemo(() => signal<Reading<T>>({ value: null, refusal: null }), [key]);
  useEffect(() => {
    if (key === "") return;
    let isShown = true;
    const ask = gathered(async () => {
      try {
        if (isShown) reading.value = { value: await load(), refusal: null };
      } catch (error) {
        if (error instanceof Refusal) reading.value = { value: reading.value.value, refusal: error };
        throw error;
      }
    });
    ask();
    const timer = kinds.includes(TIME) ? setInterval(() => document.hidden || ask(), TIME_MS) : undefined;
    const stop = listen((event) => void (kinds.some((kind) => event.kind.startsWith(kind)) && ask()));
    return () => {
      isShown = false;
      clearInterval(timer);
      stop();
    };
  }, [key]);
  return reading;
}
