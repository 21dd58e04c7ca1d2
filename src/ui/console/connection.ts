/** Connects the console window to its VM, on whichever node it is running. */
import { signal } from "@preact/signals";
import { sleep } from "../client/sleep.ts";
import type { CreateConsoleTicketResponse__Output } from "../../gen/roost/v1/console.ts";
import { ApiError, send } from "../client/api.ts";
import { openConsoleSocket } from "../client/session-key.ts";

/** The interface shared by the serial and VNC consoles. */
export interface ConsoleView {
  /** Sends text as keystrokes. */
  paste(text: string): void;
  /** Key combinations that the browser would intercept, by name. */
  keys: Readonly<Record<string, () => void>>;
  focus(): void;
}

/** The VM's node and the other viewers, or why the console is unavailable. */
export const statusMessage = signal("");
/** True once automatic reconnection has stopped. */
export const isClosed = signal(false);

/** The server's close codes (docs/how-to/guests.md#console). Any other code is retried. */
const CLOSE_NORMAL = 1000;
const CLOSE_REJECTED = 4000;
const RECONNECT_MS = 2_000;

interface ConsoleTarget {
  vm: string;
  kind: "serial" | "vnc";
  /** Aborted when the window switches to the other console. */
  signal: AbortSignal;
  /** Serial only: the last bytes received, in base64. */
  after?: () => string;
}

/** Reconnects until the VM stops or the server rejects the connection. `use` gets each connection before any data, and only binary messages. */
export async function keepConnected(
  { vm, kind, signal, after = () => "" }: ConsoleTarget,
  use: (socket: WebSocket) => void,
): Promise<void> {
  isClosed.value = false;
  while (!signal.aborted) {
    const end = await connectOnce();
    if (signal.aborted) return;
    if (end.message !== "") statusMessage.value = end.message;
    if (end.isOver) return void (isClosed.value = true);
    await sleep(RECONNECT_MS);
  }

  async function connectOnce(): Promise<{ message: string; isOver: boolean }> {
    try {
      const path = `/vms/${encodeURIComponent(vm)}/console-tickets`;
      const { ticket } = await send<CreateConsoleTicketResponse__Output>("POST", path, { kind, resumeAfter: after() });
      const { code, reason } = await closed(openConsoleSocket(ticket));
      if (code === CLOSE_REJECTED) return { message: reason, isOver: true };
      // A serial console follows migrations, so it only closes when the VM stops. VNC also closes on a migration.
      if (code === CLOSE_NORMAL) return { message: "", isOver: kind === "serial" };
      return { message: `${reason || "Connection lost"}. Reconnecting…`, isOver: false };
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const isFinal = error.status >= 400 && error.status < 500;
      return {
        message: isFinal ? error.message : `${error.message.replace(/\.$/, "")}. Reconnecting…`,
        isOver: isFinal,
      };
    }
  }

  function closed(socket: WebSocket): Promise<CloseEvent> {
    socket.binaryType = "arraybuffer";
    socket.addEventListener("message", (event: MessageEvent<string | ArrayBuffer>) => {
      if (typeof event.data !== "string") return;
      event.stopImmediatePropagation();
      statusMessage.value = (JSON.parse(event.data) as { status: string }).status;
    });
    const leave = (): void => socket.close();
    signal.addEventListener("abort", leave, { once: true });
    if (signal.aborted) leave();
    else use(socket);
    return new Promise((resolve) =>
      socket.addEventListener("close", (event) => {
        signal.removeEventListener("abort", leave);
        resolve(event);
      }),
    );
  }
}
