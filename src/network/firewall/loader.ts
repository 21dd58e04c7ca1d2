/** Keeps the kernel's firewall tables in step with the wanted ones, and reads their hit counters and flows. */
import { isDeepStrictEqual } from "node:util";
import { ignore } from "../../base/failures.ts";
import type { Flows, GuestNic, NodeNetworks } from "../fabric.ts";
import { hasLoadedVersion, nameVersionChain } from "../version-chain.ts";
import { buildFirewallTables, FIREWALL_TABLE, getCounterName } from "./tables.ts";
import type { NamedObjects } from "./named-objects.ts";
import { formatAddFlows, listFlowSets, parseFlows } from "./flows.ts";
import { stringifyShared } from "../../base/shared-json.ts";

const FLOW_TABLE = `bridge ${FIREWALL_TABLE}`;

interface ListedObject {
  family: string;
  table: string;
  kind: string;
  name: string;
  /** Of a counter. */
  packets: number;
}

export class FirewallLoader {
  readonly #nft: (args: readonly string[], input?: string) => Promise<string>;
  /** Null before the first load, and after another program has removed or replaced a table. */
  #loaded: { tables: NamedObjects[]; nics: readonly GuestNic[] } | null = null;

  constructor(nft: (args: readonly string[], input?: string) => Promise<string>) {
    this.#nft = nft;
  }

  /** Notices if another program has removed or replaced a table. @param listed the output of `LIST_TABLES` */
  noteTables(listed: string): void {
    const isIntact = ({ table, bodies }: NamedObjects): boolean =>
      (bodies.size === 0 || listed.includes(`table ${table} {`)) && hasLoadedVersion(table, listed, [...bodies.keys()].join("\n"));
    if (this.#loaded?.tables.every(isIntact) === false) this.#loaded = null;
  }

  /** The next load replaces the tables. */
  forget(): void {
    this.#loaded = null;
  }

  /** @param otherRules commands for roost's other tables, which must take effect in the same transaction */
  async load(wanted: NodeNetworks, otherRules = ""): Promise<void> {
    const loaded = this.#loaded?.tables;
    const tables = buildFirewallTables(wanted);
    for (const objects of tables)
      if (objects.bodies.size > 0) objects.add("chain", "", nameVersionChain([...objects.bodies.values()].join("\n")));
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
      const isUpdated = await this.#nft(["-f", "-"], script).then(() => true, ignore("RoostError", false));
      if (!isUpdated) await this.#replace(tables, live, otherRules);
    }
    this.#loaded = { tables, nics: wanted.nics };
  }

  /** Whether the loaded rules for this NIC are the wanted ones. */
  isEnforced(nic: GuestNic): boolean {
    const loaded = this.#loaded?.nics.find(({ port, ip }) => port === nic.port && ip === nic.ip);
    return stringifyShared(nic) === stringifyShared(loaded);
  }

  /** Returns the packets that each rule has matched on this node, by `getCounterName`. */
  async readHits(): Promise<Map<string, number>> {
    const hits = new Map<string, number>();
    for (const { kind, name, packets } of await this.#list()) if (kind === "counter") hits.set(name, (hits.get(name) ?? 0) + packets);
    return hits;
  }

  async readFlows(macs: readonly string[]): Promise<Flows> {
    return parseFlows(await Promise.all(this.#listFlowSets(macs).map((name) => this.#nft(["--json", `list set ${FLOW_TABLE} ${name}`]))));
  }

  async addFlows(macs: readonly string[], flows: Flows): Promise<void> {
    const script = formatAddFlows(FLOW_TABLE, this.#listFlowSets(macs), flows);
    if (script !== "") await this.#nft(["-f", "-"], script);
  }

  #listFlowSets(macs: readonly string[]): string[] {
    const { nics = [], tables = [] } = this.#loaded ?? {};
    const own = nics.filter(({ mac }) => macs.includes(mac));
    const names = own.flatMap((nic) => [...listFlowSets(nic, "inbound"), ...listFlowSets(nic, "outbound")]).map(({ name }) => name);
    return names.filter((name) => tables.some(({ bodies }) => bodies.has(`set ${name}`)));
  }

  /** Counters and flows survive a restart of the agent, unless another program has changed the tables beyond repair. */
  async #replace(tables: readonly NamedObjects[], live: ReadonlySet<string>, otherRules: string): Promise<void> {
    const load = (plan: (objects: NamedObjects) => string): Promise<string> =>
      this.#nft(["-f", "-"], otherRules + tables.map(plan).join(""));
    const keepState = async (): Promise<string> => {
      const found = await this.#list();
      const listOwn = ({ table }: NamedObjects): typeof found => found.filter((one) => `${one.family} ${one.table}` === table);
      for (const objects of tables) for (const { name } of listOwn(objects)) if (live.has(name)) objects.add("counter", "", name);
      return await load((objects) => objects.planReplacement(listOwn(objects).map(({ kind, name }) => `${kind} ${name}`)));
    };
    const discardState = (): Promise<string> => load((objects) => objects.planUpdate(null));
    const hasState = live.size > 0 || tables.some(({ bodies }) => bodies.size > 0);
    if (!hasState || (await keepState().catch(ignore("RoostError"))) === undefined) await discardState();
  }

  /** Chains come first. Any narrower listing makes nft 1.0 read all flows, which takes seconds. */
  async #list(): Promise<ListedObject[]> {
    // Not as JSON, which nft 1.0.6 may cut off at the flags of the guard tables.
    const ruleset = await this.#nft(["--terse", "list", "ruleset"]);
    const found: ListedObject[] = [];
    for (const [, family = "", table, body = ""] of ruleset.matchAll(/^table (\S+) (\S+) \{(.*?)^\}/gms)) {
      if (table !== FIREWALL_TABLE) continue;
      for (const [, kind = "", name = "", packets = "0"] of body.matchAll(/^\t(\w+) (\S+) \{(?:\s+packets (\d+))?/gm))
        found.push({ family, table, kind, name, packets: Number(packets) });
    }
    return ["chain", "set", "counter"].flatMap((kind) => found.filter((one) => one.kind === kind));
  }
}
