/** The serial console in a terminal. */
import { effect } from "@preact/signals";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { runInBackground } from "../../base/failures.ts";
import { type ConsoleView, keepConnected, statusMessage } from "./connection.ts";

/** After a reconnect, the server resumes the output after these last bytes. */
const RESUME_MARKER_BYTES = 256;
/** The server accepts messages of at most 256 KiB. */
const MESSAGE_BYTES = 64 * 1024;
const SCROLLBACK_LINES = 10_000;

export function open(place: HTMLElement, vm: string, signal: AbortSignal): ConsoleView {
  const { color, backgroundColor, fontFamily } = getComputedStyle(place.parentElement ?? place);
  const terminal = new Terminal({
    theme: { foreground: color, background: backgroundColor, cursor: color },
    fontFamily: getComputedStyle(place).fontFamily || fontFamily,
    fontSize: 14,
    scrollback: SCROLLBACK_LINES,
    screenReaderMode: true,
    // The guest chooses both the text and the target of a link.
    linkHandler: { activate: () => {} },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(place);
  const sizes = new ResizeObserver(() => fit.fit());
  sizes.observe(place);
  // A status line would corrupt a full-screen program.
  const stop = effect(() => {
    const line = statusMessage.value;
    if (line !== "" && terminal.buffer.active.type === "normal") terminal.write(`\r\n\u001b[2m── ${line} ──\u001b[0m\r\n`);
  });
  signal.addEventListener("abort", () => {
    stop();
    sizes.disconnect();
    terminal.dispose();
  });

  let socket: WebSocket | null = null;
  // The terminal responds to queries in the output, including stale ones in the replayed history, and those responses would be typed into the
  // guest's shell. So nothing is sent until the user types.
  let isUsed = false;
  const use = (): void => void (isUsed = true);
  for (const event of ["keydown", "paste", "input"]) place.addEventListener(event, use, { capture: true, signal });
  const type = (bytes: Uint8Array<ArrayBuffer>): void => {
    if (!isUsed || socket?.readyState !== WebSocket.OPEN) return;
    for (let at = 0; at < bytes.length; at += MESSAGE_BYTES) socket.send(bytes.subarray(at, at + MESSAGE_BYTES));
  };
  terminal.onData((text) => type(new TextEncoder().encode(text)));
  // Mouse reports are bytes, not characters.
  terminal.onBinary((bytes) => type(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))));

  let last: number[] = [];
  runInBackground(
    "connecting",
    keepConnected({ vm, kind: "serial", signal, after: () => btoa(String.fromCharCode(...last)) }, (next) => {
      socket = next;
      next.addEventListener("message", ({ data }: MessageEvent<ArrayBuffer>) => {
        const bytes = new Uint8Array(data);
        last = [...last, ...bytes.subarray(-RESUME_MARKER_BYTES)].slice(-RESUME_MARKER_BYTES);
        terminal.write(bytes);
      });
    }),
  );

  const typed = (text: string) => (): void => {
    use();
    terminal.input(text);
  };
  return {
    paste(text) {
      use();
      terminal.paste(text);
    },
    keys: { "Ctrl-W": typed("\u0017"), "Ctrl-T": typed("\u0014"), "Ctrl-N": typed("\u000e") },
    focus: () => terminal.focus(),
  };
}
