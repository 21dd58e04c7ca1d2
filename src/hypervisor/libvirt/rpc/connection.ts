/**
 * A connection to the unix socket of a libvirt daemon: authentication "none", one opened URI, calls, events, keepalive. It never reconnects;
 * client.ts does. It imports nothing large, because the keeper uses it directly.
 */
import { createConnection, type Socket } from "node:net";
import { asRoostError, denied, exhausted, RoostError, unavailable } from "../../../base/errors.ts";
import { formatDuration } from "../../../base/units.ts";
import { LibvirtFailure, libvirtError } from "./errors.ts";
import { encodeFrame, type Frame, FrameReader } from "./framing.ts";
import { calls, type Calls, constants, type Events, events, type NetMessageError, schema } from "./protocol.gen.ts";
import type { ThreadBudget } from "./thread-budget.ts";
import { decode, encode } from "./xdr.ts";

/**
 * One less than libvirtd's default `max_client_requests`. At that limit the daemon stops reading, misses the answers to its own pings, and
 * closes the connection.
 */
export const MAX_IN_FLIGHT = 4;
/** How many calls may be queued. Further calls fail with `exhausted`. */
const MAX_QUEUED = 1000;
/** Of REMOTE_PROGRAM and QEMU_PROGRAM alike. */
const PROTOCOL_VERSION = constants.REMOTE_PROTOCOL_VERSION;
/** From libvirt's internal driver features. The daemon sends its own pings after a client has asked for this one. */
const FEATURE_PROGRAM_KEEPALIVE = 10;

export type LibvirtEvent = { [K in keyof Events]: { name: K; message: Events[K] } }[keyof Events];

export interface ConnectionOptions {
  socketPath: string;
  uri: string;
  /** The default call timeout. */
  callTimeoutMs: number;
  /** A ping is sent at each interval. After `count` intervals without a byte from the daemon the connection ends. */
  keepalive: { intervalMs: number; count: number };
  /** How many calls are sent at a time. Default: MAX_IN_FLIGHT. */
  maxInFlight?: number;
  /** Shared with other connections. It applies once the connection is open. */
  budget?: ThreadBudget;
  onEvent?: (event: LibvirtEvent) => void;
  /** Called once, when the connection has ended for any reason but `close()`. */
  onClose?: (reason: RoostError) => void;
}

export interface CallLimits {
  timeoutMs?: number;
  /** Withdraws the call if it is still queued. A call that was sent continues. */
  signal?: AbortSignal | undefined;
}

interface PendingCall {
  name: keyof Calls;
  bytes: Uint8Array;
  serial: number;
  timer: NodeJS.Timeout;
  /** The caller has already timed out. The call only holds its slot until the daemon replies. */
  abandoned: boolean;
  resolve: (value: unknown) => void;
  reject: (error: RoostError) => void;
}

export class Connection {
  private readonly options: ConnectionOptions;
  private readonly socket: Socket;
  private readonly maxInFlight: number;
  private readonly reader = new FrameReader();
  private readonly inFlight = new Map<number, PendingCall>();
  private readonly queued: PendingCall[] = [];
  private serial = 0;
  private ended: RoostError | null = null;
  private missedKeepalives = 0;
  private keepaliveTimer: NodeJS.Timeout | null = null;
  private ready = false;
  private budget: ThreadBudget | undefined;

  private constructor(options: ConnectionOptions, socket: Socket) {
    this.options = options;
    this.socket = socket;
    this.maxInFlight = options.maxInFlight ?? MAX_IN_FLIGHT;
    socket.on("data", (chunk: Buffer) => this.onData(chunk));
    socket.on("error", (error) => this.end(unavailableError(options.socketPath, error.message, error)));
    socket.on("close", () => this.end(unavailableError(options.socketPath, "the daemon closed the connection")));
  }

  /** Connects, authenticates and opens the URI, all within `timeoutMs`. Throws RoostError: unavailable, timeout, denied. */
  static async open(options: ConnectionOptions, timeoutMs: number): Promise<Connection> {
    const socket = await connectSocket(options.socketPath, timeoutMs);
    const connection = new Connection(options, socket);
    try {
      const auth = await connection.call("AUTH_LIST", null, { timeoutMs });
      // For root the daemon offers "none", even if other users must use polkit.
      if (auth.types.length > 0 && !auth.types.includes(constants.REMOTE_AUTH_NONE)) {
        const hint = 'run roost as root, or set auth_unix_rw = "none" in libvirtd.conf';
        throw denied("hypervisor-denied", `libvirt at ${options.socketPath} requires authentication for non-root users`, hint);
      }
      await connection.call("CONNECT_OPEN", { name: options.uri, flags: 0 }, { timeoutMs });
      await connection.call("CONNECT_SUPPORTS_FEATURE", { feature: FEATURE_PROGRAM_KEEPALIVE }, { timeoutMs });
    } catch (error) {
      await connection.close();
      throw error;
    }
    connection.startKeepalive();
    connection.ready = true;
    connection.budget = options.budget;
    return connection;
  }

  get isOpen(): boolean {
    return this.ended === null;
  }

  /** Makes one call. Throws RoostError: libvirt's own error mapped, `timeout`, `unavailable` when the connection ends, `exhausted`. */
  call<K extends keyof Calls>(name: K, args: Calls[K]["args"], limits: CallLimits = {}): Promise<Calls[K]["ret"]> {
    const { timeoutMs = this.options.callTimeoutMs, signal } = limits;
    if (this.ended !== null) return Promise.reject(this.ended);
    if (signal?.aborted === true) return Promise.reject(asRoostError(signal.reason));
    if (this.queued.length >= MAX_QUEUED) {
      return Promise.reject(exhausted("hypervisor-busy", `${MAX_QUEUED} libvirt calls are already queued`));
    }
    const definition = calls[name];
    const payload = definition.args === null ? new Uint8Array(0) : encode(schema, ["struct", definition.args], args);
    this.serial = (this.serial + 1) >>> 0;
    const serial = this.serial;
    const bytes = encodeFrame({
      program: definition.program ?? constants.REMOTE_PROGRAM,
      version: PROTOCOL_VERSION,
      procedure: definition.number,
      type: constants.VIR_NET_CALL,
      serial,
      status: constants.VIR_NET_OK,
      payload,
    });
    return new Promise<Calls[K]["ret"]>((resolve, reject) => {
      const timer = setTimeout(() => this.onTimeout(pending, timeoutMs), timeoutMs);
      const pending: PendingCall = { name, bytes, serial, timer, abandoned: false, resolve: resolve as (value: unknown) => void, reject };
      this.queued.push(pending);
      this.pump();
      if (this.inFlight.has(serial)) return;
      signal?.addEventListener("abort", () => this.withdraw(pending, asRoostError(signal.reason)), { once: true });
    });
  }

  /** Closes the connection properly. `onClose` is not called. Calls that are under way fail with `unavailable`. */
  async close(): Promise<void> {
    if (this.ended !== null) return;
    this.ready = false;
    const gone = new Promise<void>((resolve) => this.socket.once("close", () => resolve()));
    this.end(unavailableError(this.options.socketPath, "the connection was closed by roost"));
    await gone;
  }

  private readonly pump = (): void => {
    while (this.inFlight.size < this.maxInFlight && this.queued.length > 0 && this.budget?.take(this.pump) !== false) {
      const pending = this.queued.shift()!;
      this.inFlight.set(pending.serial, pending);
      this.socket.write(pending.bytes);
    }
  };

  /** Does nothing if the call has been sent. */
  private withdraw(pending: PendingCall, reason: RoostError): void {
    const at = this.queued.indexOf(pending);
    if (at < 0) return;
    this.queued.splice(at, 1);
    clearTimeout(pending.timer);
    pending.reject(reason);
  }

  private onTimeout(pending: PendingCall, afterMs: number): void {
    const reason = new RoostError({ kind: "timeout", what: `libvirt call ${pending.name.toLowerCase()}`, afterMs });
    this.withdraw(pending, reason);
    pending.abandoned = true;
    pending.reject(reason);
    // If the daemon answers none of the calls that it has been sent, this connection is useless.
    if (this.inFlight.size === this.maxInFlight && [...this.inFlight.values()].every((call) => call.abandoned)) {
      this.end(unavailableError(this.options.socketPath, `${this.maxInFlight} calls went unanswered`));
    }
  }

  private onData(chunk: Uint8Array): void {
    this.missedKeepalives = 0;
    try {
      for (const frame of this.reader.push(chunk)) this.dispatch(frame);
    } catch (error) {
      this.end(
        unavailableError(
          this.options.socketPath,
          `invalid message from the daemon: ${error instanceof Error ? error.message : String(error)}`,
          error,
        ),
      );
    }
  }

  private dispatch(frame: Frame): void {
    if (frame.program === constants.KEEPALIVE_PROGRAM) {
      if (frame.procedure === constants.KEEPALIVE_PROC_PING) this.sendKeepalive(constants.KEEPALIVE_PROC_PONG);
      return;
    }
    // This client never requests streams.
    if (frame.type === constants.VIR_NET_REPLY) this.onReply(frame);
    else if (frame.type === constants.VIR_NET_MESSAGE) this.onNotification(frame);
  }

  private onReply(frame: Frame): void {
    const pending = this.inFlight.get(frame.serial);
    if (pending === undefined) return;
    this.inFlight.delete(frame.serial);
    this.budget?.release(1);
    clearTimeout(pending.timer);
    try {
      if (frame.status === constants.VIR_NET_OK) {
        const ret = calls[pending.name].ret;
        pending.resolve(ret === null ? null : decode(schema, ["struct", ret], frame.payload));
      } else {
        const error = decode(schema, ["struct", "NetMessageError"], frame.payload) as NetMessageError;
        pending.reject(libvirtError(pending.name, new LibvirtFailure(error.code, error.domain, error.message ?? "no message")));
      }
    } catch (error) {
      pending.reject(
        new RoostError({ kind: "internal", reason: `cannot decode libvirt's response to ${pending.name}` }, undefined, { cause: error }),
      );
      throw error;
    }
    this.pump();
  }

  private onNotification(frame: Frame): void {
    const definition = events[frame.program]?.[frame.procedure];
    if (definition === undefined || this.options.onEvent === undefined) return;
    const message = decode(schema, ["struct", definition.message], frame.payload);
    this.options.onEvent({ name: definition.name, message } as LibvirtEvent);
  }

  private startKeepalive(): void {
    const { intervalMs, count } = this.options.keepalive;
    this.keepaliveTimer = setInterval(() => {
      if (this.missedKeepalives >= count) {
        this.end(unavailableError(this.options.socketPath, `the daemon did not respond for ${formatDuration(intervalMs * count)}`));
        return;
      }
      this.missedKeepalives++;
      this.sendKeepalive(constants.KEEPALIVE_PROC_PING);
    }, intervalMs);
    this.keepaliveTimer.unref();
  }

  private sendKeepalive(procedure: number): void {
    this.socket.write(
      encodeFrame({
        program: constants.KEEPALIVE_PROGRAM,
        version: constants.KEEPALIVE_PROTOCOL_VERSION,
        procedure,
        type: constants.VIR_NET_MESSAGE,
        serial: 0,
        status: constants.VIR_NET_OK,
        payload: new Uint8Array(0),
      }),
    );
  }

  private end(reason: RoostError): void {
    if (this.ended !== null) return;
    this.ended = reason;
    if (this.keepaliveTimer !== null) clearInterval(this.keepaliveTimer);
    this.socket.destroy();
    const waiting = [...this.inFlight.values(), ...this.queued.splice(0)];
    this.budget?.release(this.inFlight.size);
    this.inFlight.clear();
    for (const pending of waiting) {
      clearTimeout(pending.timer);
      pending.reject(reason);
    }
    if (this.ready) this.options.onClose?.(reason);
  }
}

function connectSocket(path: string, timeoutMs: number): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = createConnection({ path });
    const timer = setTimeout(() => {
      socket.destroy();
      reject(new RoostError({ kind: "timeout", what: `connecting to libvirt at ${path}`, afterMs: timeoutMs }));
    }, timeoutMs);
    socket.once("connect", () => {
      clearTimeout(timer);
      socket.removeAllListeners("error");
      resolve(socket);
    });
    socket.once("error", (error) => {
      clearTimeout(timer);
      reject(unavailableError(path, error.message, error));
    });
  });
}

function unavailableError(socketPath: string, reason: string, cause?: unknown): RoostError {
  return unavailable(
    "hypervisor-unavailable",
    `libvirt at ${socketPath}: ${reason}`,
    "check that libvirtd is running on this node",
    cause === undefined ? undefined : { cause },
  );
}
