/**
 * The node's hypervisor as the agent uses it. The agent checks regularly whether VMs can be started, so that the cluster knows within seconds if they
 * cannot (HOST-3, HOST-12). While the hypervisor's daemon does not answer, sessions work without it (`Driver.login`).
 */
import type { Clock } from "../base/clock.ts";
import { asRoostError, RoostError } from "../base/errors.ts";
import { within, abortable } from "../base/time-limit.ts";
import type { DomainStatus, Driver, Session } from "../hypervisor/driver.ts";
import type { NotReady } from "../model/node.ts";

const ASK_MS = 1_000;
const SESSION_LIMIT_MS = 2_000;
/** Least time between two trial starts, because each takes resources of the host. */
const TRY_START_MS = 10_000;
/** The daemon must fail to answer this many times in a row before it counts as down. A daemon that is only restarted answers again before that. */
const PATIENCE = 2;
/** For a look at all domains, too. */
const CALL_LIMIT_MS = 15_000;

export interface HypervisorDeps {
  driver: Pick<Driver, "login" | "check">;
  clock: Clock;
  /** `notReady` is another. */
  changed: () => void;
}

/** Makes one call of the session. `what` is for the error if it takes too long. */
type Limited = <T>(what: string, call: (session: Session) => Promise<T>) => Promise<T>;

export class Hypervisor {
  readonly #deps: HypervisorDeps;
  #notReady: NotReady | null = null;
  /** The host is shutting down. This stays, whatever the daemon says later. */
  #hostEnds: NotReady | null = null;
  /** Aborted when the daemon stops answering. */
  #answers = new AbortController();
  #refusals = 0;
  /** The daemon has answered since this agent's start. */
  #isKnown = false;
  /** The last session through the daemon was refused, or got no answer. */
  #isRefused = false;
  /** A start has failed. The next check finds out whether any VM can be started. */
  #isDoubted = false;
  #running = false;
  #cancel = (): void => {};
  #asking: Promise<void> = Promise.resolve();

  constructor(deps: HypervisorDeps) {
    this.#deps = deps;
  }

  /** Why no VM can be started here now; null: VMs can be started, as far as is known. */
  get notReady(): NotReady | null {
    return this.#notReady ?? this.#hostEnds;
  }

  /**
   * From now on no VM is started here. VMs that run may go on until the host ends them.
   * @param leaving the cluster shall move VMs away that can move while they run
   */
  hostEnds(leaving: boolean): void {
    if (this.#hostEnds !== null) return;
    this.#hostEnds = { why: "the host is shutting down", blind: false, ...(leaving ? { leaving } : {}) };
    this.#deps.changed();
  }

  start(): void {
    this.#running = true;
    this.#asking = this.#ask();
  }

  /** Resolves when no check is under way any more. */
  async stop(): Promise<void> {
    this.#running = false;
    this.#cancel();
    await this.#asking;
  }

  /** A start has failed. If no other VM can be started either, the host is the cause. */
  doubt(): void {
    if (this.#isDoubted || !this.#running) return;
    this.#isDoubted = true;
    this.#askIn(1);
  }

  /**
   * A session whose calls fail with `unavailable` as soon as it is known that the daemon does not answer. So no caller waits for a daemon that hangs.
   */
  async login(how?: "direct"): Promise<Session> {
    const { driver, clock } = this.#deps;
    const isDirect = how === "direct" || this.#notReady?.blind === true;
    const { signal } = this.#answers;
    const coming = driver.login(isDirect ? "direct" : undefined);
    const inTime = within(coming, CALL_LIMIT_MS, "logging in to the hypervisor", clock);
    try {
      return isDirect ? await inTime : unless(signal, await abortable(inTime, signal));
    } catch (error) {
      coming.then((late) => late.logout()).catch(() => {}); // it never came
      throw error;
    }
  }

  /** Opens a session for a few quick calls that belong to no plan. Each has a time limit. The session is logged out in any case. */
  async inSession<T>(run: (call: Limited) => Promise<T>): Promise<T> {
    const { clock } = this.#deps;
    const session = await this.login();
    try {
      return await run((what, call) => within(call(session), CALL_LIMIT_MS, what, clock));
    } finally {
      await within(session.logout(), CALL_LIMIT_MS, "logging out of the hypervisor", clock);
    }
  }

  async list(): Promise<DomainStatus[]> {
    try {
      return await this.inSession((call) => call("listing domains", (session) => session.list()));
    } catch (error) {
      this.#isRefused = true;
      throw error;
    }
  }

  async #ask(): Promise<void> {
    const how = this.#isDoubted ? "start" : "ask";
    const found = (await this.#deps.driver.check(how)) ?? (this.#isRefused ? await this.#whyNoSession() : null);
    if (!this.#running) return;
    if (found === null) {
      this.#refusals = 0;
      this.#isKnown = true;
      if (how === "start") this.#isDoubted = false;
      this.#become(null);
    } else {
      this.#refusals++;
      // If the call itself failed, or something does not exist, the daemon need not be checked.
      if (how === "start" || !this.#isKnown || this.#refusals >= PATIENCE) this.#become(found);
    }
    this.#askIn(how === "start" && found?.blind === false ? TRY_START_MS : ASK_MS);
  }

  /** The daemon may answer questions and still have no session for this agent. */
  async #whyNoSession(): Promise<NotReady | null> {
    const { driver, clock } = this.#deps;
    const coming = driver.login().then((session) => session.logout());
    try {
      await within(coming, SESSION_LIMIT_MS, "logging in to the hypervisor", clock);
      this.#isRefused = false;
      return null;
    } catch (error) {
      return { why: `the hypervisor has no session for the agent: ${asRoostError(error).message}`, blind: true };
    }
  }

  #askIn(delayMs: number): void {
    this.#cancel();
    if (!this.#running) return;
    this.#cancel = this.#deps.clock.after(delayMs, () => {
      this.#asking = this.#ask();
    });
  }

  #become(now: NotReady | null): void {
    const before = this.#notReady;
    if (before?.why === now?.why && before?.blind === now?.blind) return;
    this.#notReady = now;
    if (now?.blind === true) this.#answers.abort(new RoostError({ kind: "unavailable", reason: now.why }));
    else if (before?.blind === true) this.#answers = new AbortController();
    this.#deps.changed();
  }
}

function unless(signal: AbortSignal, session: Session): Session {
  return new Proxy(session, {
    get(target, key) {
      const value: unknown = Reflect.get(target, key);
      if (typeof value !== "function") return value;
      const call = (...args: unknown[]): Promise<unknown> => (value as (...args: unknown[]) => Promise<unknown>).apply(target, args);
      return key === "logout" ? call : (...args: unknown[]) => abortable(call(...args), signal);
    },
  });
}
