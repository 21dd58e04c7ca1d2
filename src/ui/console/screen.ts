/** The graphical console (VNC). */
// @ts-expect-error: noVNC has no types. `Screen` declares the part that is used.
import Rfb from "@novnc/novnc";
import { runInBackground } from "../../base/failures.ts";
import { sleep } from "../client/sleep.ts";
import { type ConsoleView, keepConnected, statusMessage } from "./connection.ts";

interface Screen {
  scaleViewport: boolean;
  background: string;
  /** @param code the physical key, as in KeyboardEvent; null assumes a US layout */
  sendKey(keysym: number, code: string | null, down: boolean): void;
  focus(): void;
}
const RfbScreen = Rfb as new (place: HTMLElement, socket: WebSocket) => Screen;

/** X11 keysyms. */
const KEY = {
  Ctrl: 0xffe3,
  Alt: 0xffe9,
  Shift: 0xffe1,
  Tab: 0xff09,
  Enter: 0xff0d,
  Del: 0xffff,
  F1: 0xffbe,
  F2: 0xffbf,
  F4: 0xffc1,
} as const;
const COMBINATIONS: readonly (readonly (keyof typeof KEY)[])[] = [
  ["Ctrl", "Alt", "Del"],
  ["Ctrl", "Alt", "F1"],
  ["Ctrl", "Alt", "F2"],
  ["Alt", "Tab"],
  ["Alt", "F4"],
];
/** Characters that need Shift on a US layout, which QEMU assumes. */
const SHIFTED = /[A-Z~!@#$%^&*()_+{}|:"<>?]/;
/** The delay between keystrokes, because the guest's keyboard buffers only 16. */
const KEY_MS = 20;

export function open(place: HTMLElement, vm: string, signal: AbortSignal): ConsoleView {
  let screen: Screen | null = null;
  runInBackground(
    "connecting",
    keepConnected({ vm, kind: "vnc", signal }, (socket) => {
      screen = new RfbScreen(place, socket);
      screen.scaleViewport = true;
      screen.background = "none";
      // Each connection has a new canvas.
      screen.focus();
    }),
  );
  const press = (...keys: readonly number[]): void => {
    for (const key of keys) screen?.sendKey(key, null, true);
    for (const key of keys.toReversed()) screen?.sendKey(key, null, false);
  };
  const type = async (text: string): Promise<void> => {
    const untypable = new Set(text.match(/[^\r\n\t -~]/gu));
    if (untypable.size > 0)
      return void (statusMessage.value = `Cannot paste characters that are not on a US keyboard: ${[...untypable].join(" ")}`);
    for (const character of text.replaceAll("\r\n", "\n")) {
      if (signal.aborted) return;
      const key = character === "\n" ? KEY.Enter : character === "\t" ? KEY.Tab : character.charCodeAt(0);
      press(...(SHIFTED.test(character) ? [KEY.Shift, key] : [key]));
      await sleep(KEY_MS);
    }
  };
  return {
    paste: (text) => void type(text),
    keys: Object.fromEntries(COMBINATIONS.map((keys) => [keys.join("-"), () => press(...keys.map((key) => KEY[key]))])),
    focus: () => screen?.focus(),
  };
}
