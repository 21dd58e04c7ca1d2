/** Notices when another program edits or empties one of roost's chains, by comparing each with how it was listed after roost had loaded it. */
import { hash } from "node:crypto";
import { type Clock, delay } from "../base/clock.ts";
import { ignore, runInBackground } from "../base/failures.ts";

/** Without counters and the elements of sets, which change by themselves. */
export const LIST_RULES = ["nft", "--stateless", "--terse", "list", "ruleset"] as const;

/** nft needs seconds for thousands of NICs. While VMs keep starting, listing gets a tenth of the time. */
const PAUSE_FACTOR = 10;

export class RuleWatch {
  readonly #listRules: () => Promise<string>;
  readonly #clock: Clock;
  /** Digests, by `FAMILY TABLE CHAIN`. */
  readonly #known = new Map<string, string>();
  /** Counts the beginnings and ends of roost's own transactions. */
  #changes = 0;
  #isLearning = false;

  /** @param listRules returns the output of `LIST_RULES` */
  constructor(listRules: () => Promise<string>, clock: Clock) {
    this.#listRules = listRules;
    this.#clock = clock;
  }

  /** Runs a transaction of roost's own. The chains that it leaves alone must stay as they are. */
  async load<T>(script: string, run: () => Promise<T>): Promise<T> {
    this.#changes++;
    try {
      return await run();
    } finally {
      this.#changes++;
      const named = new Set(
        script.matchAll(/\b(?:chain (?:(?:ip6?|inet|bridge) \S+ )?|delete table )(\S+(?: roost\w*)?)/g).map(([, name]) => name),
      );
      for (const key of this.#known.keys()) {
        const [family, table, chain] = key.split(" ");
        if (named.has(chain) || named.has(`${family} ${table}`)) this.#known.delete(key);
      }
      if (!this.#isLearning) runInBackground("listing the firewall rules", this.#learn());
    }
  }

  /** False if it cannot tell, because the next check may. */
  async wasEdited(): Promise<boolean> {
    const listed = await this.#list();
    return listed !== null && this.#known.entries().some(([key, digest]) => listed.get(key) !== digest);
  }

  async #learn(): Promise<void> {
    this.#isLearning = true;
    for (let seen = -1; seen !== this.#changes;) {
      seen = this.#changes;
      const startMs = this.#clock.monotonicMs();
      await this.#list();
      if (seen !== this.#changes) await delay(this.#clock, PAUSE_FACTOR * (this.#clock.monotonicMs() - startMs));
    }
    this.#isLearning = false;
  }

  /** Also learns the chains that are new. Null if it has failed, or if a transaction has overlapped it. */
  async #list(): Promise<Map<string, string> | null> {
    const before = this.#changes;
    const text = await this.#listRules().catch(ignore("RoostError"));
    if (text === undefined || before !== this.#changes || before % 2 === 1) return null;
    const listed = new Map<string, string>();
    // Only its owner can change the guard table.
    for (const [, table = "", chains = ""] of text.matchAll(/^table (\S+ roost(?!_guard)\w*) \{\n(.*?)^\}/gms))
      for (const [, chain = "", rules = ""] of chains.matchAll(/^\tchain (\S+) \{\n(.*?)^\t\}/gms))
        listed.set(`${table} ${chain}`, hash("sha256", rules));
    // A dormant table has its rules, but no hooks.
    if (/^table \S+ roost\w* \{\n\tflags dormant/m.test(text)) return new Map();
    for (const [key, digest] of listed) this.#known.getOrInsert(key, digest);
    return listed;
  }
}
