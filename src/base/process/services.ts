/** Daemons that the agent manages but that must outlive it, such as Ceph's: restarting the agent must not interrupt any guest's I/O. */

export interface ServiceSpec {
  /** Unique on the host, such as `roost-ceph-osd-3`. */
  name: string;
  description: string;
  /** Must keep the program in the foreground. */
  command: readonly [string, ...string[]];
  env?: Readonly<Record<string, string>>;
}

export interface ServiceStatus {
  /** Null if it is not running. Another PID means that it has restarted. */
  pid: number | null;
  /** The command that it is running with; null if it is not running. */
  command: readonly string[] | null;
  /** How it last exited, with its last line of output; null if that is not known. */
  problem: string | null;
}

/** Transient systemd units on a host, and detached processes where there is no systemd. A new agent finds its predecessor's services. */
export interface ServiceManager {
  /** Starts the service unless it is running, with a backoff if it keeps failing. Callers poll this, which restarts what has failed. */
  ensure(spec: ServiceSpec): Promise<ServiceStatus>;
  /** Resolves once it has exited, after SIGKILL if necessary. Idempotent. */
  stop(name: string): Promise<void>;
  /** The names of the running services with this prefix. */
  list(prefix: string): Promise<string[]>;
}
