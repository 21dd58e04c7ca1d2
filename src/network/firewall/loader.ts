/** Keeps the kernel's firewall tables in step with the wanted ones, and reads their hit counters. */
import { isDeepStrictEqual } from "node:util";
import type { GuestNic, NodeNetworks } from "../fabric.ts";
import { buildFirewallTables, FIREWALL_TABLE, getCounterName } from "./tables.ts";
import type { NamedObjects } from "./named-objects.ts";

interface Counter {
  family: string;
  table: string;
  name: string;
  packets: number;
}

export class FirewallLoader {
  readonly #nft: (args: readonly string[], input?: string) => Promise<string>;
  /** Null before the first load, and after another program has removed a table. */
  #loaded: { tables: NamedObjects[]; nics: readonly GuestNic[] } | null = null;

  constructor(nft: (args: readonly string[], input?: string) => Promise<string>) {
    this.#nft = nft;
  }

  /** Notices if another program has removed a table. @param listed the output of `LIST_TABLES` */
  noteTables(listed: string): void {
    if (this.#loaded?.tables.some(({ table, bodies }) => bodies.size > 0 && !listed.includes(`table ${table} {`))) this.#loaded = null;
  }

  /** @param otherRules commands for roost's other tables, which must take effect in the same transaction */
  async load(wanted: NodeNetworks, otherRules = ""): Promise<void> {
    const loaded = this.#loaded?.tables;
    const tables = buildFirewallTables(wanted);
    const live = new Set(wanted.firewallRules?.map(getCounterName));
    // A rule keeps its hits on this node after its VMs have left.
    for (const [i, objects] of tables.entries())
      for (const [kind, name = ""] of [...(loaded?.[i]?.bodies.keys() ?? [])].map((key) => key.split(" ")))
        if (kind === "counter" && live.has(name)) objects.add("counter", "", name);
    const isSame = tables.every(({ bodies }, i) => isDeepStrictEqual(bodies, loaded?.[i]?.bodies));
    if (loaded === undefined) await this.#replace(tables, live, otherRules);
    else if (!isSame || otherRules !== "") {
      const script = otherRules + tables.map((objects, i) => objects.planUpdate(loaded[i] ?? null)).join("");
      // The tables may not be what this process loaded.
      await this.#nft(["-f", "-"], script).catch(() => this.#replace(tables, live, otherRules));
    }
    this.#loaded = { tables, nics: wanted.nics };
  }

  /** Whether the loaded rules for this NIC are the wanted ones. */
  isEnforced(nic: GuestNic): boolean {
    return isDeepStrictEqual(
      nic,
      this.#loaded?.nics.find(({ port, ip }) => port === nic.port && ip === nic.ip),
    );
  }

  /** Returns the packets that each rule has matched on this node, by `getCounterName`. */
  async readHits(): Promise<Map<string, number>> {
    const hits = new Map<string, number>();
    for (const { name, packets } of await this.#listCounters()) hits.set(name, (hits.get(name) ?? 0) + packets);
    return hits;
  }

  /** Carries the counters over, so that they survive a restart of the agent. */
  async #replace(tables: readonly NamedObjects[], live: ReadonlySet<string>, otherRules: string): Promise<void> {
    const counters = live.size === 0 ? [] : await this.#listCounters().catch(() => []);
    for (const { family, table, name, packets } of counters)
      if (live.has(name)) tables.find((one) => one.table === `${family} ${table}`)?.add("counter", `packets ${packets} bytes 0`, name);
    await this.#nft(["-f", "-"], otherRules + tables.map((objects) => objects.planUpdate(null)).join(""));
    for (const objects of tables) for (const key of objects.bodies.keys()) if (key.startsWith("counter ")) objects.bodies.set(key, "");
  }

  async #listCounters(): Promise<Counter[]> {
    const { nftables } = JSON.parse(await this.#nft(["--json", "list", "counters"])) as { nftables: { counter?: Counter }[] };
    return nftables.flatMap(({ counter }) => (counter?.table === FIREWALL_TABLE ? [counter] : []));
  }
}
