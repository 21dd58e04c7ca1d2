/**
 * Makes guest NICs fail closed when another program runs `nft flush ruleset`, even while the agent is stopped.
 *
 * A table with `flags owner` (Linux 5.12) survives a flush for as long as the process that created it runs. Only that process may update it, so the
 * guard table is constant: it drops every guest frame that roost's ordinary bridge table has not just marked.
 */
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { type Clock, delay } from "../base/clock.ts";
import type { Logger } from "../base/log.ts";
import { killStaleProcess } from "../base/process/pid.ts";
import { PRIVILEGES } from "../base/process/privileges.ts";
import { SupervisedProcess } from "../base/process/supervised.ts";
import { GUARD_RULES, GUARD_TABLE } from "./nftables.ts";
import { FIREWALL_TABLE } from "./firewall/tables.ts";
import { removeTree } from "../base/files/runtime-dirs.ts";

/** Inside the directory of the DHCP servers. */
export const GUARD_DIRECTORY = "guard";

/** nft keeps its netlink socket open while it waits for input. It holds both ends of the FIFO itself, so it outlives the agent. */
const HOLD_TABLE =
  'fifo=$(mktemp -u); mkfifo -m 600 "$fifo"; exec 3<> "$fifo"; rm "$fifo"; echo "$1" >&3; exec nft --interactive <&3 > /dev/null';

const START_TIMEOUT_MS = 2_000;
const POLL_MS = 20;

interface GuardEffects {
  clock: Clock;
  log: Logger;
  /** Command prefix that enters another network namespace; in tests only. */
  enter: readonly string[];
  /** Returns the output of `LIST_TABLES`. */
  listTables: () => Promise<string>;
}

export class FlushGuard {
  readonly #directory: string;
  readonly #effects: GuardEffects;
  #program: SupervisedProcess<typeof PRIVILEGES.networkTool> | null = null;

  constructor(serversDirectory: string, effects: GuardEffects) {
    this.#directory = join(serversDirectory, GUARD_DIRECTORY);
    this.#effects = effects;
  }

  /** Call it only after the ordinary rules are loaded, because it replaces an earlier agent's guard. Returns false if the table is missing. */
  async ensure(): Promise<boolean> {
    const { clock, enter, listTables } = this.#effects;
    const deadlineMs = clock.monotonicMs() + (this.#program === null ? START_TIMEOUT_MS : 0);
    if (this.#program === null) {
      await mkdir(this.#directory, { recursive: true, mode: 0o755 });
      const options = {
        what: "the nftables flush guard",
        privileges: PRIVILEGES.networkTool,
        enter,
        program: "sh",
        args: ["-ec", HOLD_TABLE, "sh", GUARD_RULES],
        pidPath: join(this.#directory, "pid"),
      } as const;
      this.#program = new SupervisedProcess(options, this.#effects);
      await this.#program.start();
    }
    while (!(await listTables()).includes(`table ${GUARD_TABLE}`)) {
      if (clock.monotonicMs() >= deadlineMs) return false;
      await delay(clock, POLL_MS);
    }
    return true;
  }

  async stop(): Promise<void> {
    await this.#program?.stop();
    this.#program = null;
    await killStaleProcess(join(this.#directory, "pid"));
    await removeTree(this.#directory);
  }
}

// Detects changes to the host's rules by other programs. `nft flush ruleset` removes NAT and the firewalls of all VMs.

/** The lines of one transaction arrive within this time, and a starting firewall runs several transactions. */
const SETTLE_MS = 100;

/**
 * Calls back when roost's rules are gone, or when another program has changed a chain through which packets enter its table.
 * @param lines of `nft monitor chains`
 */
export async function watchRules(lines: AsyncIterable<string>, clock: Clock, changed: () => void): Promise<void> {
  let areGone = false;
  let isOthers = false;
  let isWaiting = false;
  for await (const line of lines) {
    const [, verb, table] = /^(add|delete) chain \S+ (\S+)/.exec(line) ?? [];
    // These chains come and go with the firewalls, and a flush deletes the others too.
    if (table === FIREWALL_TABLE) continue;
    // roost's own transactions delete its chains, too, and then add them again.
    if (table === "roost") areGone = verb === "delete";
    // Any other line means that events were lost.
    else if (verb !== "add" || line.includes(" hook ")) isOthers = true;
    if (isWaiting) continue;
    isWaiting = true;
    clock.after(SETTLE_MS, () => {
      if (areGone || isOthers) changed();
      [areGone, isOthers, isWaiting] = [false, false, false];
    });
  }
}
