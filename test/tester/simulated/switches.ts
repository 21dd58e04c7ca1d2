/** What the simulated hosts really do in a switch to a new feature level (docs/design/upgrades.md), whatever the product records. */
import { decodeFrame } from "../../../src/cluster/consensus/frames.ts";
import type { MessageType } from "../../../src/raft/core/types.ts";
import type { Inode } from "../platform/filesystem.ts";
import type { Machine, Process } from "../platform/kernel.ts";
import type { Judge, SwitchStage } from "../testbed.ts";
import { DATA_DIR } from "./guests.ts";

/** With these, a voter helps a leader to be elected or to commit. A pre-vote binds nobody. */
const VOTES: ReadonlySet<MessageType> = new Set(["vote", "vote-reply", "append", "append-reply"]);

export class SwitchMonitor {
  readonly #judge: Judge;
  /** The highest level at which each host has sent a vote or an acknowledgement. */
  readonly #votedLevels = new Map<Machine, number>();

  constructor(judge: Judge) {
    this.#judge = judge;
  }

  onLinksOpened({ machine, level }: Process): void {
    const voted = this.#votedLevels.get(machine) ?? 0;
    if (level < voted) this.#judge.fail(`fallback: ${machine.name} has voted at level ${voted}, and is running level ${level} again`);
  }

  onFrame({ machine, level }: Process, receiver: Process | undefined, payload: Uint8Array): void {
    if (receiver !== undefined && receiver.level !== level)
      this.#judge.fail(`two histories: ${machine.name} at level ${level} reached ${receiver.machine.name} at level ${receiver.level}`);
    if (level <= (this.#votedLevels.get(machine) ?? 0)) return;
    const frame = decodeFrame(payload);
    if (frame.kind === "raft" && VOTES.has(frame.message.type) && !frame.message.reject) this.#votedLevels.set(machine, level);
  }

  onHostChange({ machine, level }: Process, what: string): void {
    if (level > (this.#judge.view.cluster?.level ?? Infinity))
      this.#judge.fail(`early change: ${machine.name} called ${what} before the first commit at level ${level}`);
  }

  onForeignWrite({ machine, level }: Process, path: string): void {
    this.#judge.fail(`old state: level ${level} wrote to ${path} on ${machine.name}, which belongs to another level`);
  }

  /** Call it before the switch begins. Each function says whether the host has reached that stage since. */
  watchStages(machine: Machine, level: number): Record<SwitchStage, () => boolean> {
    const { view } = this.#judge;
    const find = (name: string): Inode | undefined => machine.mounts.find(`${DATA_DIR}/${name}`);
    const isReplaced = (name: string, text = ""): (() => boolean) => {
      const before = find(name);
      return () => ![undefined, before].includes(find(name)) && (text === "" || find(name)!.read().includes(text));
    };
    const isParked = (): boolean => view.nodes.get(view.nodeIdByName.get(machine.name)!)!.parkedMs > 0;
    const isPlan = ([name, file]: [string, Inode]): boolean => /^[\da-f]{64}$/.test(name) && file.read().includes("switchId");
    return {
      pinned: isReplaced("upgrade/pinned"),
      staged: () => machine.find("upgrade-watcher")?.level === level,
      planned: () => [...(find("upgrade")?.children ?? [])].some(isPlan),
      parked: isParked,
      stopped: () => isParked() && machine.find("agent") === undefined,
      reported: isReplaced("upgrade/attempt.json"),
      migrated: isReplaced("upgrade/next-state"),
      prepared: isReplaced("upgrade/attempt.json", "baseTerm"),
      decided: isReplaced("upgrade/previous-level"),
      "identity-saved": isReplaced("upgrade/previous-level/identity.json"),
      switched: isReplaced("identity.json", `"format": ${level},`),
      "log-moved": isReplaced("upgrade/previous-level/raft"),
      "state-moved": isReplaced("upgrade/previous-level/state"),
      renamed: isReplaced("state"),
      voted: () => this.#votedLevels.get(machine) === level,
      committed: () => view.cluster!.level === level,
    };
  }
}
