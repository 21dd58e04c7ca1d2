/**
 * Random walks through the Raft core: what happens in a small world, and what it answers to each step. etcd's own core answers the same
 * steps in reference.go, byte for byte the same.
 */
import { isDeepStrictEqual } from "node:util";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { MESSAGE_TYPES, type WireConfChange, type WireConfig, WireError, type WireMessage, type WireSnapshot } from "./adapter.ts";
import { World } from "./world.ts";

export interface Step {
  do: string;
  /** Whose turn it is, from 1; 0 for the network's. */
  node: number;
  /** Of a message, by its place in the network. */
  at?: number;
  to?: number;
  count?: number;
  data?: string;
  /** A message stays in the network, and comes again. */
  keep?: boolean;
  ok?: boolean;
  config?: Omit<WireConfig, "id">;
  snapshot?: WireSnapshot | null;
  change?: WireConfChange;
  /** What a forged message has instead. */
  type?: string;
  forged?: Record<string, number>;
}

interface Walk {
  steps: Step[];
  /** An answer a step, as JSON with sorted keys; after a broken invariant there is no next. */
  answers: string[];
}

const STEPS = 300;
const BROKEN = '{"broken":true}';

export function walk(seed: number): Walk {
  const walker = new Walker(seededRandom(seed));
  walker.populate();
  for (let i = 0; i < STEPS && !walker.over; i++) walker.next();
  return walker;
}

class Walker implements Walk {
  readonly steps: Step[] = [];
  readonly answers: string[] = [];
  readonly #world = new World();
  readonly #random: Random;
  /** Peers whose last Ready is not done with. */
  readonly #advancing = new Set<number>();
  readonly #lossy: number;
  readonly #order: "kept" | "mostly kept" | "any";
  /** Whom nothing reaches for now; what is compacted meanwhile it needs a snapshot for. */
  #away = 0;
  readonly #forges: boolean;
  readonly #crashes: boolean;

  constructor(random: Random) {
    this.#random = random;
    this.#lossy = this.#pick([0, 0.04, 0.15]);
    this.#order = this.#pick(["kept", "mostly kept", "any"]);
    this.#forges = this.#chance(0.3);
    this.#crashes = this.#chance(0.3);
  }

  get over(): boolean {
    return this.answers.at(-1) === BROKEN;
  }

  /** Peers that know each other from a common snapshot, and some that know nobody yet. */
  populate(): void {
    const limit = (chance: number, ...sizes: number[]): number | undefined => (this.#chance(chance) ? this.#pick(sizes) : undefined);
    const checkQuorum = this.#chance(0.5);
    const maxInflightBytes = limit(0.25, 40, 100, 200);
    // One message must fit.
    const maxSizePerMsg = maxInflightBytes === undefined ? limit(0.5, 0, 10, 30, 60, 100) : 40;
    const limits = {
      maxSizePerMsg,
      maxInflightBytes,
      maxInflightMsgs: limit(0.5, 1, 2, 3, 8),
      // Without it nothing would ever be applied where a message holds one entry.
      maxCommittedSizePerReady: maxSizePerMsg === 0 ? 50 : limit(0.5, 1, 20, 50, 100),
      maxUncommittedEntriesSize: limit(0.25, 10, 50, 100),
    };
    const config: Omit<WireConfig, "id"> = {
      electionTick: 3,
      heartbeatTick: 1,
      async: this.#chance(0.5),
      preVote: this.#chance(0.5),
      checkQuorum,
      readOnly: checkQuorum && this.#chance(0.3) ? "lease-based" : "safe",
      stepDownOnRemoval: this.#chance(0.5),
      disableProposalForwarding: this.#chance(0.15),
      disableConfChangeValidation: this.#chance(0.15),
      ...Object.fromEntries(Object.entries(limits).filter(([, size]) => size !== undefined)),
    };
    const voters = Array.from({ length: 1 + this.#random.below(5) }, (_, i) => i + 1);
    const learners = this.#chance(0.25) ? [voters.length + 1] : [];
    const confState = { voters, votersOutgoing: [], learners, learnersNext: [], autoLeave: false };
    const snapshot = { index: 2 + this.#random.below(10), term: 1, data: "", confState };
    const known = voters.length + learners.length;
    for (let node = 1; node <= known; node++) this.#act({ do: "add", node, config: { ...config, applied: snapshot.index }, snapshot });
    const strangers = this.#random.below(3);
    for (let i = 1; i <= strangers; i++) this.#act({ do: "add", node: known + i, config, snapshot: null });
  }

  next(): void {
    if (this.#chance(0.06)) return this.#settle();
    if (this.#chance(0.03)) this.#away = this.#chance(0.5) ? 0 : this.#anybody();
    if (this.#forges && this.#chance(0.08)) return this.#forge();
    const roll = this.#random.below(1_000);
    if (roll < 320) return this.#work(this.#anybody());
    if (roll < 770) return this.#deliver();
    const leader = this.#leader();
    const data = "x".repeat(this.#chance(0.3) ? 0 : this.#random.below(30));
    if (roll < 820) this.#act({ do: "tick", node: this.#pick([leader, this.#anybody()]), count: this.#chance(0.25) ? 5 : 1 });
    else if (roll < 880) this.#act({ do: "propose", node: leader, data });
    else if (roll < 895) this.#act({ do: "read-index", node: leader, data: `r${this.steps.length}` });
    else if (roll < 900) this.#act({ do: "campaign", node: this.#anybody() });
    else if (roll < 925) this.#act({ do: "propose-conf-change", node: leader, change: this.#change() });
    else if (roll < 935) this.#act({ do: "transfer-leader", node: this.#anybody(), to: this.#anybodyOrNobody() });
    else if (roll < 938) this.#act({ do: "forget-leader", node: this.#anybody() });
    else if (roll < 943) this.#act({ do: "report-unreachable", node: leader, to: this.#anybodyOrNobody() });
    else if (roll < 958) this.#report(leader);
    else if (roll < 962) this.#act({ do: "send-snapshot", node: leader, to: this.#anybody() });
    else if (roll < 990) this.#compact(leader);
    else if (this.#crashes) this.#restart(this.#anybody());
  }

  /** All that there is to do is done, in order; or much of it. */
  #settle(): void {
    for (let i = 0; i < 120 && !this.over; i++) {
      const busy = this.#world.members.find(({ id }) => this.#hasWork(id));
      if (busy === undefined && this.#world.messages.length === 0) return;
      if (busy !== undefined && (this.#world.messages.length === 0 || this.#chance(0.5))) this.#work(busy.id);
      else this.#hand(0, false);
    }
  }

  #hasWork(id: number): boolean {
    const { node, appendWork, applyWork } = this.#world.member(id);
    return this.#advancing.has(id) || appendWork.length > 0 || applyWork.length > 0 || node.hasReady();
  }

  #work(node: number): void {
    const member = this.#world.member(node);
    if (this.#advancing.has(node)) this.#act({ do: "advance", node });
    else if (member.appendWork.length > 0 && this.#chance(0.5)) this.#act({ do: "append", node });
    else if (member.applyWork.length > 0 && this.#chance(0.5)) this.#act({ do: "apply", node });
    else if (member.node.hasReady()) this.#act({ do: "ready", node });
  }

  #deliver(): void {
    const { messages } = this.#world;
    if (messages.length === 0) return this.#work(this.#anybody());
    const inOrder = this.#order === "kept" || (this.#order === "mostly kept" && this.#chance(0.9));
    const at = inOrder ? 0 : this.#random.below(messages.length);
    // What a peer's own threads say is not lost.
    const lossy = isLocal(messages[at]!) ? 0 : this.#lossy;
    if (this.#chance(lossy)) this.#act({ do: "drop", node: 0, at });
    else this.#hand(at, this.#chance(lossy));
  }

  #hand(at: number, keep: boolean): void {
    const m = this.#world.messages[at]!;
    const to = this.#receiver(m);
    if (to === null || (to === this.#away && !isLocal(m))) this.#act({ do: "drop", node: 0, at });
    else this.#act({ do: "deliver", node: to, at, keep });
  }

  /** A message as no honest peer has sent it. */
  #forge(): void {
    const { messages } = this.#world;
    const at = this.#random.below(messages.length + 1);
    const m = messages[at];
    const to = m === undefined || isLocal(m) ? null : this.#receiver(m);
    if (m === undefined || to === null) return;
    const forged: Record<string, number> = {};
    for (const field of ["term", "logTerm", "index", "commit", "rejectHint"] as const)
      if (this.#chance(0.25)) forged[field] = Math.max(0, m[field] + this.#random.below(5) - 2);
    if (this.#chance(0.15)) forged["reject"] = this.#random.below(2);
    if (this.#chance(0.15)) forged["from"] = this.#random.below(this.#size + 2);
    const type = this.#chance(0.1) ? this.#pick(MESSAGE_TYPES) : m.type;
    this.#act({ do: "forge", node: this.#pick([to, this.#anybody()]), at, type, forged });
  }

  /** Null if there is no such peer: a change or a forged message named it. */
  #receiver({ to }: WireMessage): number | null {
    return this.#world.members.some(({ id }) => id === to) ? (to as number) : null;
  }

  #change(): WireConfChange {
    const v1 = this.#chance(0.3);
    const change = (): WireConfChange["changes"][number] => ({ op: this.#pick(["v", "v", "l", "r", "u"]), id: this.#anybodyOrNobody() });
    return {
      v1,
      transition: v1 ? "auto" : this.#pick(["auto", "auto", "implicit", "explicit"]),
      changes: Array.from({ length: v1 ? 1 : this.#random.below(4) }, change),
    };
  }

  #compact(id: number): void {
    const { node, history } = this.#world.member(id);
    const first = node.firstIndex();
    const last = Math.min(history.at(-1)!.index, node.lastIndex());
    const to = this.#chance(0.5) ? last : first + this.#random.below(last - first + 1);
    if (last >= first) this.#act({ do: "compact", node: id, count: to });
  }

  /** What became of a snapshot, if one is on its way. */
  #report(id: number): void {
    const { progress } = this.#world.member(id).node.status();
    const to = progress.find(({ state }) => state === "StateSnapshot")?.id ?? this.#anybodyOrNobody();
    this.#act({ do: "report-snapshot", node: id, to, ok: this.#chance(0.5) });
  }

  #restart(id: number): void {
    const { node, history } = this.#world.member(id);
    const compacted = node.firstIndex() - 1;
    const applied = this.#chance(0.7) ? compacted : Math.max(compacted, history.at(-1)!.index - this.#random.below(3));
    this.#act({ do: "restart", node: id, count: applied });
  }

  get #size(): number {
    return this.#world.members.length;
  }

  #anybody(): number {
    return 1 + this.#random.below(this.#size);
  }

  #anybodyOrNobody(): number {
    return 1 + this.#random.below(this.#size + 1);
  }

  /** Mostly. */
  #leader(): number {
    const leader = this.#chance(0.8) ? this.#world.members.find(({ node }) => node.status().state === "StateLeader") : undefined;
    return leader?.id ?? this.#anybody();
  }

  #chance(of: number): boolean {
    return this.#random.unit() < of;
  }

  #pick<T>(from: readonly T[]): T {
    return from[this.#random.below(from.length)]!;
  }

  #act(step: Step): void {
    if (this.over) return;
    this.steps.push(step);
    this.answers.push(this.#answer(step));
  }

  #answer(step: Step): string {
    let value: unknown = null;
    let error = "";
    try {
      try {
        value = this.#take(step);
      } catch (thrown) {
        if (!(thrown instanceof WireError)) throw thrown;
        error = thrown.message;
      }
      const messages = this.#world.messages.length;
      if (step.node === 0) return sorted({ value: value ?? null, error, messages });
      const { node } = this.#world.member(step.node);
      const log = [node.firstIndex(), node.lastIndex()];
      return sorted({ value: value ?? null, error, messages, status: node.status(), hasReady: node.hasReady(), log });
    } catch {
      return BROKEN;
    }
  }

  #take(step: Step): unknown {
    const { node: id, at = 0, to = 0, count = 0, data = "" } = step;
    const world = this.#world;
    if (step.do === "add") return world.add(step.config!, step.snapshot!);
    if (step.do === "drop") return void world.messages.splice(at, 1);
    const { node, config } = world.member(id);
    switch (step.do) {
      case "ready": {
        if (config.async !== true) this.#advancing.add(id);
        const { ready, confStates } = world.ready(id);
        return { ...ready, messages: ready.messages.map(whole), confStates };
      }
      case "advance":
        this.#advancing.delete(id);
        return node.advance();
      case "append":
        return world.append(id);
      case "apply":
        return world.apply(id);
      case "deliver": {
        const m = world.messages[at]!;
        if (step.keep !== true) world.messages.splice(at, 1);
        return node.step(m);
      }
      case "forge": {
        const { reject, ...numbers } = step.forged!;
        const m = { ...world.messages[at]!, ...numbers, type: step.type! };
        if (reject !== undefined) m.reject = reject === 1;
        return node.step(m);
      }
      case "tick":
        for (let i = 0; i < count; i++) node.tick();
        return;
      case "campaign":
        return node.campaign();
      case "propose":
        return node.propose(data);
      case "propose-conf-change":
        return node.proposeConfChange(step.change!);
      case "read-index":
        return node.readIndex(data);
      case "transfer-leader":
        return node.transferLeader(to);
      case "forget-leader":
        return node.forgetLeader();
      case "report-unreachable":
        return node.reportUnreachable(to);
      case "report-snapshot":
        return node.reportSnapshot(to, step.ok!);
      case "send-snapshot":
        return void world.sendSnapshot(id, to);
      case "compact":
        return node.compact(count);
      case "restart":
        this.#advancing.delete(id);
        return world.restart(id, count);
      default:
        throw new Error(`no step is called ${step.do}`);
    }
  }
}

function isLocal(m: WireMessage): boolean {
  return m.from === m.to || m.from === "A" || m.from === "P";
}

/** With the context that is left out where it is none. */
function whole(m: WireMessage): WireMessage {
  return { context: 0, ...m, responses: m.responses.map(whole) };
}

/** JSON as Go writes it of a map. */
function sorted(value: unknown): string {
  return JSON.stringify(value, (_, part: unknown) =>
    typeof part === "object" && part !== null && !Array.isArray(part)
      ? Object.fromEntries(Object.entries(part).toSorted(([a], [b]) => (a < b ? -1 : 1)))
      : part,
  );
}

/** Where two JSON texts differ first, and how. */
export function difference(ours: string, theirs: string): string {
  const look = (a: unknown, b: unknown, path: string): string => {
    if (typeof a === "object" && typeof b === "object" && a !== null && b !== null) {
      for (const key of new Set([...Object.keys(a), ...Object.keys(b)])) {
        const one = (a as Record<string, unknown>)[key];
        const other = (b as Record<string, unknown>)[key];
        if (!isDeepStrictEqual(one, other)) return look(one, other, `${path}.${key}`);
      }
    }
    return `${path}: ours ${JSON.stringify(a)}, etcd's ${JSON.stringify(b)}`;
  };
  return look(JSON.parse(ours), JSON.parse(theirs), "answer");
}
