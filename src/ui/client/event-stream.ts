/** Follows `GET /events` (docs/reference/rest.md). It resumes after the last revision seen, so no event is missed or repeated. */
import { computed, signal } from "@preact/signals";
import { sleep } from "./sleep.ts";
import type { Event__Output } from "../../gen/roost/v1/cluster.ts";
import { fetchWithSession } from "./session-key.ts";

export type Event = Event__Output;

/** The server sends a heartbeat every 2s. After this long without one, the connection is considered lost even if it is still open. */
const IDLE_TIMEOUT_MS = 5_000;
const RETRY_MS = 500;
/** An isolated node still responds, but its state becomes stale. */
const STALE_MS = 5_000;

/** Whether the node responds, and when the displayed state was last known to be current (wall clock, ms). */
export const link = signal<{ connected: boolean; knownMs: number }>({ connected: true, knownMs: Date.now() });
/** The displayed state is current. */
export const isLive = computed(() => link.value.connected && Date.now() - link.value.knownMs < STALE_MS);

/** A stream message: the events of one revision, a revision up to which all events were sent, or the age of the node's state. */
interface Message {
  revision?: number;
  events?: Event[];
  ageMs?: number;
}

export interface EventHandlers {
  onEvent: (event: Event) => void;
  /** The session has expired or was revoked. */
  onLogout: () => void;
  /** Called when the missed events are no longer retained. Reloads everything and returns its revision. */
  resync: () => Promise<number>;
}

/** The revision up to which all events have been received. */
let lastRevision = 0;

/** Delivers every event after `revision`, until the session ends. */
export async function followEvents(revision: number, { onEvent, onLogout, resync }: EventHandlers): Promise<void> {
  lastRevision = revision;
  const heard = ({ revision: upTo, events = [], ageMs }: Message): void => {
    if (upTo !== undefined) lastRevision = Math.max(lastRevision, upTo);
    // -1: the node has just started and does not know the age yet.
    if (ageMs !== undefined) link.value = { connected: true, knownMs: ageMs < 0 ? link.value.knownMs : Date.now() - ageMs };
    events.forEach(onEvent);
  };
  for (;;) {
    const silence = new AbortController();
    let timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
    try {
      const answer = await fetchWithSession(`/v1/events?fromRevision=${lastRevision + 1}&consistency=stale`, { signal: silence.signal });
      if (answer.status === 401) return onLogout();
      if (answer.status >= 400 && answer.status < 500) lastRevision = await resync();
      else if (answer.ok && answer.body !== null)
        for await (const message of messages(answer.body)) {
          clearTimeout(timer);
          timer = setTimeout(() => silence.abort(), IDLE_TIMEOUT_MS);
          heard(message);
        }
    } catch (error) {
      // The layout shows a banner while this loop retries.
      console.debug("the event stream was interrupted", error);
    }
    clearTimeout(timer);
    link.value = { ...link.value, connected: false };
    await sleep(RETRY_MS);
  }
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
