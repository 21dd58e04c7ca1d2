/**
 * Probes the hypervisor so that the cluster learns within seconds when VMs cannot start here. While the hypervisor's daemon is
 * unresponsive, sessions bypass it (`Driver.login`).
 */
import type { Clock } from "../base/clock.ts";
import { asRoostError, unavailable } from "../base/errors.ts";
import { markHandled } from "../base/failures.ts";
import { withTimeout, abortable } from "../base/async/timeout.ts";
import type { ControllerHandle, Controllers, Requeue } from "../cluster/controller.ts";
import type { DomainEnd, DomainRef, DomainStatus, Driver, Session } from "../hypervisor/driver.ts";
import type { NotReadyReason } from "../model/node/node.ts";
import type { DetachedDisk } from "../model/volume/detached-disks.ts";

const PROBE_INTERVAL_MS = 1_000;
const SESSION_TIMEOUT_MS = 2_000;
/** Minimum time between test starts, because each one uses host resources. */
const TEST_START_INTERVAL_MS = 10_000;
/** Consecutive failures before the daemon counts as down. A daemon that is merely restarting responds before that. */
const FAILURE_THRESHOLD = 2;
/** Also applies to listing all domains. */
const CALL_TIMEOUT_MS = 15_000;

export interface HypervisorDeps {
  driver: Pick<Driver, "login" | "check" | "detachedDisks" | "findEnd">;
  clock: Clock;
  /** How long the cluster lets a node be silent. The daemon gets about as long. */
  getSuspectMs?: () => number;
  /** Called when `notReady` changes. */
  onChange: () => void;
}

/** Makes one session call with a timeout. `what` is used in the timeout error. */
type TimedCall = <T>(what: string, call: (session: Session) => Promise<T>) => Promise<T>;

export class Hypervisor {
  readonly #deps: HypervisorDeps;
  #notReady: NotReadyReason | null = null;
  /** The host is shutting down. This is never cleared, whatever the daemon reports later. */
  #hostShutdown: NotReadyReason | null = null;
  /** Aborted when the daemon stops answering. */
  #reachable = new AbortController();
  #failures = 0;
  /** The daemon has answered since this agent's start. */
  #hasResponded = false;
  /** The last attempt to open a session through the daemon was rejected or timed out. */
  #sessionFailed = false;
  /** A start has failed. The next check finds out whether any VM can be started. */
  #startFailed = false;
  #loop: ControllerHandle | undefined;

  constructor(deps: HypervisorDeps) {
    this.#deps = deps;
  }

  /** Why no VM can be started here now; null: VMs can be started, as far as is known. */
  get notReady(): NotReadyReason | null {
    return this.#notReady ?? this.#hostShutdown;
  }

  /** Refuses further starts; running VMs continue. With `leaving`, the cluster live-migrates the VMs that it can. */
  markHostShutdown(leaving: boolean): void {
    if (this.#hostShutdown !== null) return;
    this.#hostShutdown = { why: "the host is shutting down", blind: false, ...(leaving ? { leaving } : {}) };
    this.#deps.onChange();
  }

  start(controllers: Controllers): void {
    const retryMs = { first: PROBE_INTERVAL_MS, max: PROBE_INTERVAL_MS };
    // Each of the driver's checks has its own time limit.
    this.#loop = controllers.start({
      name: "hypervisor-prober",
      duringReview: "runs",
      retryMs,
      deadlineMs: Infinity,
      reconcile: ({ signal }) => this.#probe(signal),
    });
  }

  /** Resolves when no check is in progress. */
  async stop(): Promise<void> {
    this.#loop?.stop();
    await this.#loop?.settled();
  }

  /** A start has failed. If no other VM can be started either, the host is the cause. */
  reportStartFailure(): void {
    if (this.#startFailed) return;
    this.#startFailed = true;
    this.#loop?.wake();
  }

  /** As in `Driver`, and empty if the driver keeps no files open. */
  async detachedDisks(ref: DomainRef, options?: { probe: boolean }): Promise<DetachedDisk[]> {
    const { driver, clock } = this.#deps;
    if (driver.detachedDisks === undefined) return [];
    return await withTimeout(driver.detachedDisks(ref, options), CALL_TIMEOUT_MS, "checking disk files", clock);
  }

  /** As in `Driver`. */
  async findEnd(ref: DomainRef): Promise<DomainEnd | null> {
    const { driver, clock } = this.#deps;
    if (driver.findEnd === undefined) return null;
    return await withTimeout(driver.findEnd(ref), CALL_TIMEOUT_MS, "finding out why a domain has ended", clock);
  }

  /** Opens a session whose calls fail with `unavailable` once the daemon is known to be unresponsive, so that no caller hangs. */
  async login(how?: "direct"): Promise<Session> {
    const { driver, clock } = this.#deps;
    const isDirect = how === "direct" || this.#notReady?.blind === true;
    const { signal } = this.#reachable;
    const coming = driver.login(isDirect ? "direct" : undefined);
    const inTime = withTimeout(coming, CALL_TIMEOUT_MS, "connecting to the hypervisor", clock);
    try {
      return isDirect ? await inTime : abortableSession(signal, await abortable(inTime, signal));
    } catch (error) {
      markHandled(coming.then((late) => late.logout()));
      throw error;
    }
  }

  /** Opens a session for a few quick calls that belong to no plan. Each has a time limit. The session is logged out in any case. */
  async withSession<T>(run: (call: TimedCall) => Promise<T>): Promise<T> {
    const { clock } = this.#deps;
    const session = await this.login();
    try {
      return await run((what, call) => withTimeout(call(session), CALL_TIMEOUT_MS, what, clock));
    } finally {
      await withTimeout(session.logout(), CALL_TIMEOUT_MS, "disconnecting from the hypervisor", clock);
    }
  }

  async list(): Promise<DomainStatus[]> {
    try {
      return await this.withSession((call) => call("listing domains", (session) => session.list()));
    } catch (error) {
      this.#sessionFailed = true;
      throw error;
    }
  }

  get #failureThreshold(): number {
    return Math.max(FAILURE_THRESHOLD, (this.#deps.getSuspectMs?.() ?? 0) / (SESSION_TIMEOUT_MS + PROBE_INTERVAL_MS));
  }

  async #probe(signal: AbortSignal): Promise<Requeue> {
    const how = this.#startFailed ? "start" : "ask";
    const found = (await this.#deps.driver.check(how)) ?? (this.#sessionFailed ? await this.#checkSession() : null);
    signal.throwIfAborted();
    if (found === null) {
      this.#failures = 0;
      this.#hasResponded = true;
      if (how === "start") this.#startFailed = false;
      this.#setNotReady(null);
    } else {
      this.#failures++;
      // An ordinary call error, such as a missing object, is no reason to check the daemon.
      if (how === "start" || !this.#hasResponded || this.#failures >= this.#failureThreshold) this.#setNotReady(found);
    }
    return { afterMs: how === "start" && found?.blind === false ? TEST_START_INTERVAL_MS : PROBE_INTERVAL_MS };
  }

  /** The daemon may respond to queries and still refuse this agent a session. */
  async #checkSession(): Promise<NotReadyReason | null> {
    const { driver, clock } = this.#deps;
    const coming = driver.login().then((session) => session.logout());
    try {
      await withTimeout(coming, SESSION_TIMEOUT_MS, "connecting to the hypervisor", clock);
      this.#sessionFailed = false;
      return null;
    } catch (error) {
      return { why: `cannot open a hypervisor session: ${asRoostError(error).message}`, blind: true };
    }
  }

  #setNotReady(now: NotReadyReason | null): void {
    const before = this.#notReady;
    if (before?.why === now?.why && before?.blind === now?.blind) return;
    this.#notReady = now;
    if (now?.blind === true) this.#reachable.abort(unavailable("hypervisor-unavailable", now.why));
    else if (before?.blind === true) this.#reachable = new AbortController();
    this.#deps.onChange();
  }
}

function abortableSession(signal: AbortSignal, session: Session): Session {
  return new Proxy(session, {
    get(target, key) {
      const value: unknown = Reflect.get(target, key);
      if (typeof value !== "function") return value;
      const call = (...args: unknown[]): Promise<unknown> => (value as (...args: unknown[]) => Promise<unknown>).apply(target, args);
      return key === "logout" ? call : (...args: unknown[]) => abortable(call(...args), signal);
    },
  });
}
