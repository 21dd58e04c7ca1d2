/**
 * The window of a VM's console, a document of its own: /console.html?vm=web1. Terminal and screen are large, so each is loaded when it is opened first.
 * The terminal sets styles in a way that the content security policy of the other pages refuses.
 */
import { useSignal } from "@preact/signals";
import { type JSX, render } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { type ConsoleView, isClosed, statusMessage } from "./console/connection.ts";

const VIEWS = {
  text: { name: "Text", load: () => import("./console/terminal.ts") },
  screen: { name: "Screen", load: () => import("./console/screen.ts") },
} as const;
type View = keyof typeof VIEWS;

const address = new URLSearchParams(location.search);
const vm = address.get("vm") ?? "";

function Console(): JSX.Element {
  const view = useSignal<View>(address.get("view") === "screen" ? "screen" : "text");
  /** How often it was connected by hand. */
  const turn = useSignal(0);
  const guest = useSignal<ConsoleView | null>(null);
  const place = useRef<HTMLElement>(null);
  useEffect(() => {
    const left = new AbortController();
    void VIEWS[view.value].load().then(({ open }) => {
      if (place.current === null || left.signal.aborted) return;
      guest.value = open(place.current, vm, left.signal);
      guest.value.focus();
    });
    return () => {
      guest.value = null;
      left.abort();
    };
  }, [view.value, turn.value]);
  return (
    <>
      <header class="top">
        <div class="acts">
          <h1>{vm}</h1>
          <span class="soft" role="status">
            {statusMessage.value}
          </span>
        </div>
        {isClosed.value && (
          <button type="button" class="main" onClick={() => turn.value++}>
            Connect again
          </button>
        )}
        <div class="pick tight">
          {Object.entries(VIEWS).map(([key, { name }]) => (
            <label key={key}>
              <input type="radio" name="view" checked={key === view.value} onChange={() => (view.value = key as View)} />
              <span>{name}</span>
            </label>
          ))}
        </div>
        {guest.value !== null && <KeyboardMenu guest={guest.value} />}
        <button type="button" class="lo" onClick={() => void document.documentElement.requestFullscreen()}>
          Full screen
        </button>
      </header>
      <main ref={place} aria-label={`Console of ${vm}`} />
    </>
  );
}

/** What cannot be typed in a browser: the clipboard as keys, and keys that the browser or the system takes for itself. */
function KeyboardMenu({ guest }: { guest: ConsoleView }): JSX.Element {
  const isOpen = useSignal(false);
  const paste = async (): Promise<void> => {
    try {
      guest.paste(await navigator.clipboard.readText());
    } catch {
      statusMessage.value = "The browser does not let this page read the clipboard";
    }
    guest.focus();
  };
  return (
    <>
      <button type="button" onClick={() => void paste()}>
        Paste
      </button>
      <button type="button" aria-expanded={isOpen.value} onClick={() => (isOpen.value = !isOpen.value)}>
        Keys
      </button>
      {isOpen.value && (
        <div class="acts keys">
          {Object.entries(guest.keys).map(([name, press]) => (
            <button
              key={name}
              type="button"
              onClick={() => {
                press();
                guest.focus();
              }}
            >
              {name}
            </button>
          ))}
        </div>
      )}
    </>
  );
}

document.title = `${vm} · console`;
render(<Console />, document.body);
