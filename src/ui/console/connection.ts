/** The connection of a console's window to its VM, wherever that runs. */
import { signal } from "@preact/signals";
import type { CreateConsoleTicketResponse__Output } from "../../gen/roost/v1/console.ts";
import { ApiError, send } from "../client/api.ts";

/** What the window can do with a console, be it text or a screen. */
export interface ConsoleView {
  /** Types a text as keys. */
  paste(text: string): void;
  /** Combinations that a browser does not pass on, by what is printed on the keys. */
  keys: Readonly<Record<string, () => void>>;
  focus(): void;
}

/** What roost says: where the VM is and who else looks at it, what it waits for, or why there is no console. */
export const statusMessage = signal("");
/** True: it is not connected again by itself. */
export const isClosed = signal(false);

/** How the server ends a connection (docs/how-to/console.md). After all other codes it is worth another try. */
const CLOSE_NORMAL = 1000;
const CLOSE_REJECTED = 4000;
const RECONNECT_MS = 2_000;

interface ConsoleTarget {
  vm: string;
  kind: "serial" | "vnc";
  /** Given when the window shows something else. */
  signal: AbortSignal;
  /** Serial: the last bytes that came, in base64. */
  after?: () => string;
}

/** Reconnects until the VM stops or the cluster refuses. `use` gets each connection before any data, and only binary messages. */
export async function keepConnected(
  { vm, kind, signal, after = () => "" }: ConsoleTarget,
  use: (socket: WebSocket) => void,
): Promise<void> {
  isClosed.value = false;
  while (!signal.aborted) {
    const end = await connectOnce();
    if (signal.aborted) return;
    if (end.said !== "") statusMessage.value = end.said;
    if (end.isOver) return void (isClosed.value = true);
    await new Promise((done) => setTimeout(done, RECONNECT_MS));
  }

  async function connectOnce(): Promise<{ said: string; isOver: boolean }> {
    try {
      const path = `/vms/${encodeURIComponent(vm)}/console-tickets`;
      const { ticket } = await send<CreateConsoleTicketResponse__Output>("POST", path, { kind, resumeAfter: after() });
      const { code, reason } = await closed(new WebSocket(`wss://${location.host}/v1/console?ticket=${ticket}`));
      if (code === CLOSE_REJECTED) return { said: reason, isOver: true };
      // A serial console follows the VM by itself, so its end is that of the VM. A screen also ends when the VM moves.
      if (code === CLOSE_NORMAL) return { said: "", isOver: kind === "serial" };
      return { said: `${reason || "the connection was lost"}: trying again`, isOver: false };
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const isFinal = error.status >= 400 && error.status < 500;
      return { said: isFinal ? `${error.message} ${error.hint}` : `${error.message} Trying again`, isOver: isFinal };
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
