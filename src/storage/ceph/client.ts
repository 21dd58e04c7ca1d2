/**
 * A lasting connection to a Ceph cluster. Each run of `ceph` or `rbd` has to start up, authenticate and fetch the maps, which a failover cannot
 * afford a dozen times. librados runs in a child process, so that it cannot block or crash the agent.
 */
import { readAsset } from "../../base/assets.ts";
import { RoostError, unavailable } from "../../base/errors.ts";
import { type Coprocess, type CoprocessListener, startCoprocess } from "../../base/process/coprocess.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";

export interface CephConnection {
  /** As in Ceph's `mon_host` option. */
  monitors: string;
  /** Such as `client.admin`. */
  entity: string;
  key: string;
  /** More of Ceph's configuration options. */
  options?: Readonly<Record<string, string>>;
}

export interface CephCallOptions {
  /** Defaults to 10 s. An operation may still take effect after its call has timed out or been aborted. */
  timeoutMs?: number;
  signal?: AbortSignal | undefined;
}

/** A command as `ceph` sends it, such as `{ prefix: "osd down", ids: ["3"] }`. The argument names are in Ceph's MonCommands.h and MgrCommands.h. */
export type CephCommand = { prefix: string } & Record<string, unknown>;

export interface CephCommandOptions extends CephCallOptions {
  /** Defaults to `mon`. */
  daemon?: "mon" | "mgr";
  /** What `ceph -i` would read. */
  input?: string;
}

/** Ceph refused an operation. */
export class CephError extends RoostError {
  /** Such as `ENOENT`. */
  readonly code: string;

  constructor(code: string, message: string) {
    super({ kind: "unavailable", code: "ceph-failed", reason: `Ceph returned ${code}${message === "" ? "" : `: ${message}`}` });
    this.code = code;
  }
}

/** With Ceph's defaults, a client waits for 30 s on a failed monitor, and for 10 to 15 s on a failed OSD. */
export const CLIENT_OPTIONS: Readonly<Record<string, string>> = {
  mon_client_hunt_interval: "0.5",
  mon_client_ping_interval: "1",
  mon_client_ping_timeout: "2",
  objecter_tick_interval: "0.5",
  objecter_timeout: "1",
};

/** Debian installs the bindings only for the system's Python. */
const PYTHON = "/usr/bin/python3";
const TIMEOUT_MS = 10_000;
const IDLE_MS = 120_000;
/** These make librados give up on calls that nobody is waiting for any longer. */
const BRIDGE_OPTIONS = { client_mount_timeout: "10", rados_mon_op_timeout: "30", rados_osd_op_timeout: "30", keyring: "", log_file: "" };

type Response = { result: unknown } | { code: string; message: string };

/** Connects on first use and after a failure, and disconnects when it is idle. */
export class CephClient {
  readonly #connection: CephConnection;
  readonly #pending = new Map<number, (response: Response | Error) => void>();
  readonly #idle = setTimeout(() => this.#pending.size === 0 && this.close(), IDLE_MS).unref();
  #bridge: Coprocess | null = null;
  #lastId = 0;

  constructor(connection: CephConnection) {
    this.#connection = connection;
  }

  /** Runs a command and returns its raw output. Throws like `call`. */
  async command(words: CephCommand, { daemon = "mon", input = "", ...options }: CephCommandOptions = {}): Promise<Buffer> {
    return Buffer.from(await this.call<string>("command", { daemon, words, data: input }, options), "latin1");
  }

  /** Runs a command that prints JSON. */
  async query<T>(words: CephCommand, options?: CephCommandOptions): Promise<T> {
    return JSON.parse((await this.command({ ...words, format: "json" }, options)).toString("utf8")) as T;
  }

  /** Runs an operation of bridge.py. @throws CephError; RoostError `timeout`, or `unavailable` if the connection fails */
  call<T>(name: string, args: object, { timeoutMs = TIMEOUT_MS, signal }: CephCallOptions = {}): Promise<T> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const id = ++this.#lastId;
      const settle = (response: Response | Error): void => {
        this.#pending.delete(id);
        this.#idle.refresh();
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        if (response instanceof Error) reject(response);
        else if ("code" in response) reject(new CephError(response.code, response.message));
        else resolve(response.result as T);
      };
      const abort = (): void => settle(signal?.reason as Error);
      const timer = setTimeout(() => settle(new RoostError({ kind: "timeout", what: "a request to Ceph", afterMs: timeoutMs })), timeoutMs);
      signal?.addEventListener("abort", abort);
      this.#pending.set(id, settle);
      (this.#bridge ??= this.#connect()).send(JSON.stringify({ id, name, args }));
    });
  }

  /** Fails the pending calls. The next call connects again. */
  close(error = unavailable("ceph-unreachable", "the connection to Ceph was closed")): void {
    this.#bridge?.kill();
    this.#bridge = null;
    for (const settle of this.#pending.values()) settle(error);
  }

  #connect(): Coprocess {
    const { monitors, entity, key, options } = this.#connection;
    const listener: CoprocessListener = {
      onLine: (line) => {
        const response = JSON.parse(line) as Response & { id: number };
        this.#pending.get(response.id)?.(response);
        // A blocklisted client never recovers.
        if ("code" in response && response.code === "ESHUTDOWN" && this.#bridge === bridge) this.close();
      },
      onExit: (reason) => {
        if (this.#bridge === bridge) this.close(connectionError(reason));
      },
    };
    const args = ["-I", "-c", readAsset("storage/ceph/bridge.py")];
    const bridge = startCoprocess(PYTHON, args, listener, { privileges: PRIVILEGES.cephClient });
    bridge.send(JSON.stringify({ entity, options: { ...CLIENT_OPTIONS, ...BRIDGE_OPTIONS, ...options, mon_host: monitors, key } }));
    return bridge;
  }
}

function connectionError(reason: string): RoostError {
  if (/ENOENT|No module named/.test(reason))
    return unavailable(
      "program-not-installed",
      "the Ceph client is not installed on this node",
      "install it with `apt-get install ceph-common qemu-block-extra`",
    );
  return unavailable("ceph-unreachable", `cannot connect to Ceph: ${reason.replace(/^rados\.\w+: (\[errno \d+\] )?/, "")}`);
}
