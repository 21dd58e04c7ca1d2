/** Follows `GET /events` (docs/reference/rest.md). It resumes after the last revision seen, so no event is missed or repeated. */
import { computed, signal } from "@preact/signals";
import type { Event__Output } from "../../gen/roost/v1/cluster.ts";

export type Event = Event__Output;

/** The server says every 2 s that it is there. After this silence the connection counts as cut, even if it is still open. */
const IDLE_TIMEOUT_MS = 5_000;
const RETRY_MS = 500;
/** A node that is alone still answers, but its state grows old. */
const STALE_MS = 5_000;

/** Whether the node answers, and the time (wall clock, ms) of the state that the page shows. */
export const link = signal<{ connected: boolean; knownMs: number }>({ connected: true, knownMs: Date.now() });
/** The page shows the cluster as it is now. */
export const isLive = computed(() => link.value.connected && Date.now() - link.value.knownMs < STALE_MS);

/** What is in the stream: the events of one revision, a revision up to which everything was sent, or the age of the node's state. */
interface Message {
  revision?: number;
  events?: Event[];
  ageMs?: number;
}

export interface EventHandlers {
  onEvent: (event: Event) => void;
  /** The session is over: the user has to log in again. */
  onLogout: () => void;
  /** The page was away for so long that the next events are no longer kept. Reads everything again, and returns its revision. */
  resync: () => Promise<number>;
}

let lastRevision = 0;

/** Up to this revision the page has heard of everything. */
export function latestRevision(): number {
  return lastRevision;
}

/** Hands on all events after `revision`, until the user is logged out. */
export async function followEvents(revision: number, { onEvent, onLogout, resync }: EventHandlers): Promise<void> {
  lastRevision = revision;
  const heard = ({ revision: upTo, events = [], ageMs }: Message): void => {
    if (upTo !== undefined) lastRevision = Math.max(lastRevision, upTo);
    // -1: the node has just started, and does not know yet.
    if (ageMs !== undefined) link.value = { connected: true, knownMs: ageMs < 0 ? link.value.knownMs : Date.now() - ageMs };
    events.forEach(onEvent);
  };
  for (;;) {
    const silence = new AbortController();
    let timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
    try {
      const answer = await fetch(`/v1/events?fromRevision=${lastRevision + 1}&consistency=stale`, { signal: silence.signal });
      if (answer.status === 401) return onLogout();
      if (answer.status >= 400 && answer.status < 500) lastRevision = await resync();
      else if (answer.ok && answer.body !== null)
        for await (const message of messages(answer.body)) {
          clearTimeout(timer);
          timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
          heard(message);
        }
    } catch {
      // Cut off, or silent for too long. The frame says so, and it is tried again.
    }
    clearTimeout(timer);
    link.value = { ...link.value, connected: false };
    await new Promise((done) => setTimeout(done, RETRY_MS));
  }
}

/** The events from a revision on that have happened so far. Throws if they are no longer kept. */
export async function eventsSince(revision: number): Promise<Event[]> {
  const answer = await fetch(`/v1/events?fromRevision=${revision}&noFollow=true&consistency=stale`);
  if (!answer.ok || answer.body === null) throw new Error(answer.statusText);
  const all: Event[] = [];
  for await (const { events = [] } of messages(answer.body)) all.push(...events);
  return all;
}

async function* messages(body: ReadableStream<Uint8Array<ArrayBuffer>>): AsyncGenerator<Message> {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const blocks = (rest + part.value).split("\n\n");
    rest = blocks.pop() ?? "";
    for (const block of blocks) {
      const data = block.split("\n").find((line) => line.startsWith("data: "));
      if (data !== undefined) yield JSON.parse(data.slice("data: ".length)) as Message;
    }
  }
}
