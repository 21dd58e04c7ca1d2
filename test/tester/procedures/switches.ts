/**
 * Upgrades to a new feature level (docs/design/upgrades.md). These procedures check the outcome. The safety of each moment is checked by
 * ../state.ts and ../simulated/switches.ts.
 *
 * Some take steps, separated by commas, that happen during the switch. `reach STAGE NODE` waits until that host, or `any`, is at one of the
 * `SWITCH_STAGES`. In the steps after it, `A` stands for that host, `B` and `C` for the others, and `all` repeats the step for each.
 */
import { EXIT } from "../../../src/cli/exit.ts";
import { isFault } from "../faults.ts";
import type { Run } from "../run.ts";
import { type Hosts, NODES, type ReleaseKind, type SwitchStage } from "../testbed.ts";
import { expectGuestsUndisturbed, expectVmsBack, type Procedure, requireRefusal, RETURN_LIMIT_MS } from "./support.ts";
import { chooseVersion, UPGRADE_LIMIT_MS } from "./upgrades.ts";

const STAGE_LIMIT_MS = 60_000;
/** Within this time after the last fault, a node has switched, returned, or caught up. */
const SETTLE_MS = 110_000;

export const SWITCH_PROCEDURES = {
  /** `switch-level NODE STEP, ...`: the steps are work, not faults. The switch succeeds, and no guest stops or freezes. */
  async "switch-level"(run, hosts, node, ...steps) {
    const upgrade = new LevelUpgrade(run, hosts);
    const checkGuests = expectGuestsUndisturbed(run, "a switch");
    // Only a guest with an agent is frozen for a snapshot or a backup.
    for (const { vmId } of run.testbed.listGuests()) hosts.installGuestAgent(vmId);
    await upgrade.start(node);
    await upgrade.follow(steps);
    await upgrade.follow(["reach committed any"]);
    // The new agents have not reached their hypervisors yet, so this shows how the old ones have left the guests.
    for (const { vmId, isRunning, isFrozen } of run.testbed.listGuests())
      if (isFrozen === true || (!isRunning && run.view.vms.get(vmId)?.state === "running"))
        run.fail(`disturbed: VM ${run.view.vms.get(vmId)?.definition.name} was paused or frozen during a switch`);
    await run.waitUntilIdle(UPGRADE_LIMIT_MS);
    upgrade.requireDone();
    checkGuests();
  },

  /** `staged-switch NODE STEP, ...`: each host stages the release by itself. The steps follow, and the old level survives them. */
  async "staged-switch"(run, hosts, node, ...steps) {
    const upgrade = new LevelUpgrade(run, hosts);
    const areBack = expectVmsBack(run);
    for (const name of NODES) {
      if (name === NODES.at(-1)) await requireRefusal(run, "upgrade --all", node);
      await run.require(`upgrade ${upgrade.file}`, name);
    }
    await upgrade.follow(steps);
    await run.step("repair");
    await areBack();
    await run.waitUntilIdle(RETURN_LIMIT_MS);
    upgrade.requireUnchanged();
    const checkGuests = expectGuestsUndisturbed(run, "a switch");
    await run.require("upgrade --all", node);
    upgrade.requireDone();
    checkGuests();
  },

  /** `bad-switch NODE broken|broken-migration`: every node returns to its version and its state, and the VMs keep running. */
  async "bad-switch"(run, hosts, node, kind) {
    const upgrade = new LevelUpgrade(run, hosts, kind as ReleaseKind);
    const checkGuests = expectGuestsUndisturbed(run, "a failed switch");
    await requireRefusal(run, upgrade.command, node);
    if (!(await run.waitUntilIdle(RETURN_LIMIT_MS))) return run.fail("stuck: the nodes have not returned from a failed switch");
    upgrade.requireUnchanged();
    checkGuests();
  },

  /** `missed-switch NODE ABSENT staged|unstaged`: that host is off during the switch, and catches up afterward. */
  async "missed-switch"(run, hosts, node, absent, staging) {
    const upgrade = new LevelUpgrade(run, hosts);
    const areBack = expectVmsBack(run);
    if (staging === "staged") await run.require(`upgrade ${upgrade.file}`, absent);
    await run.step(`power-off ${absent}`);
    await run.waitUntil(() => run.view.nodes.get(run.view.nodeIdByName.get(absent)!)!.state === "fenced", SETTLE_MS);
    await run.require(upgrade.command, node);
    await run.step("repair");
    await upgrade.settle();
    upgrade.requireDone();
    await areBack();
  },

  /** `disturb-switch NODE STEP, ...`: after the repair, the nodes agree on one level, and the same command completes the upgrade. */
  async "disturb-switch"(run, hosts, node, ...steps) {
    const upgrade = new LevelUpgrade(run, hosts);
    const areBack = expectVmsBack(run);
    const checkGuests = expectGuestsUndisturbed(run, "the end of the command that switches");
    await upgrade.start(node);
    await upgrade.follow(steps);
    await run.step("repair");
    await upgrade.settle();
    if (steps.filter(isFault).every((fault) => fault === "kill-command")) checkGuests();
    await areBack();
    if (run.view.cluster!.level < upgrade.level) upgrade.requireUnchanged();
    const { code, err } = await run.roost(upgrade.command, node);
    if (code !== EXIT.ok) return run.fail(`stuck: the switch cannot be repeated: ${err}`);
    upgrade.requireDone();
  },
} satisfies Record<string, Procedure>;

/** An upgrade of the cluster to the next level. */
class LevelUpgrade {
  readonly level: number;
  readonly file: string;
  readonly command: string;
  readonly #run: Run;
  readonly #hosts: Hosts;
  readonly #version: string;
  readonly #nodes: { name: string; version: string | undefined; state: object | undefined; stages: ReturnType<Hosts["watchSwitch"]> }[];
  /** A repair does not end a stall early. */
  #stalledUntilMs = 0;

  constructor(run: Run, hosts: Hosts, kind: ReleaseKind = "good") {
    this.#run = run;
    this.#hosts = hosts;
    this.#version = chooseVersion(run);
    this.level = run.view.cluster!.level + 1;
    this.file = hosts.publishRelease(this.#version, kind, this.level);
    this.command = `upgrade ${this.file} --all`;
    this.#nodes = NODES.map((name) => ({
      name,
      version: hosts.readVersion(name),
      state: hosts.findState(name),
      stages: hosts.watchSwitch(name, this.level),
    }));
  }

  async start(node: string): Promise<void> {
    await this.#run.step(`root@${node}$ roost ${this.command} &`);
  }

  /** @param words of the steps, with their commas */
  async follow(words: readonly string[]): Promise<void> {
    let order: readonly string[] = NODES;
    for (const template of words.length === 0 ? [] : words.join(" ").split(", ")) {
      const step = template.replaceAll(/\b[ABC]\b/g, (letter) => order["ABC".indexOf(letter)]!);
      const [name, stage, node] = step.split(" ");
      const [, stallMs] = /^(?:pause-agent|stall-system) \w+ (\d+)/.exec(step) ?? [];
      this.#stalledUntilMs = Math.max(this.#stalledUntilMs, this.#run.testbed.nowMs + Number(stallMs ?? 0));
      if (name === "reach") {
        const first = (await this.#reach(stage as SwitchStage, node!)) ?? order[0]!;
        order = [first, ...NODES.filter((other) => other !== first)];
      } else for (const line of stage === "all" ? NODES.map((one) => step.replace("all", one)) : [step]) await this.#run.step(line);
    }
  }

  /** Returns the host, or undefined if an earlier fault keeps it from that stage. */
  async #reach(stage: SwitchStage, node: string): Promise<string | undefined> {
    const watched = this.#nodes.filter(({ name }) => node === "any" || name === node);
    const find = (): string | undefined => watched.find(({ stages }) => stages[stage]())?.name;
    if (await this.#run.testbed.runUntil(() => find() !== undefined, STAGE_LIMIT_MS)) this.#run.checked.add(`stage ${stage}`);
    this.#run.log(`${find() ?? "no host"} has reached the stage ${stage}`);
    return find();
  }

  /** Waits until all nodes are up at one level. For those that do not get there by themselves, it does what roost says. */
  async settle(): Promise<void> {
    const run = this.#run;
    const listStrays = (): string[] => NODES.filter((name) => this.#hosts.readLevel(name) !== run.view.cluster!.level);
    const isParked = (): boolean => [...run.view.nodes.values()].some(({ parkedMs, state }) => parkedMs > 0 && state !== "removed");
    const isSettled = (): boolean => run.isIdle && !isParked() && listStrays().length === 0;
    await run.waitUntil(() => run.testbed.nowMs >= this.#stalledUntilMs, Infinity);
    if (await run.waitUntil(isSettled, SETTLE_MS)) return;
    for (const name of listStrays()) await this.#followHint(name);
    if (!(await run.waitUntil(isSettled, UPGRADE_LIMIT_MS)))
      run.fail(`stuck: after a switch, the nodes run the levels ${NODES.map((name) => this.#hosts.readLevel(name) ?? "none").join()}`);
  }

  /** A voter that has switched alone offers two commands, and the seed chooses. */
  async #followHint(node: string): Promise<void> {
    const run = this.#run;
    const member = NODES.find((name) => this.#hosts.readLevel(name) === run.view.cluster!.level);
    const isAhead = (this.#hosts.readLevel(node) ?? 0) > run.view.cluster!.level;
    const { out, err } = await (isAhead ? run.roost("status", node) : run.roost("doctor", member));
    const hints = [...(out + err).matchAll(/`((?:\.\/)?roost upgrade[^`]*)`/g)].map(([, hint]) => hint!.replace("FILE", this.file));
    const hint = hints[run.seed % hints.length];
    if (hint === undefined) return run.fail(`stuck: ${node} is not at the cluster's level, and roost does not say what to run`);
    const [program, ...words] = hint.split(" ");
    if (program === "roost") return await run.require(words.join(" "), words.includes("--all") ? member : node);
    run.log(`root@${node}$ ${hint}`);
    const result = await this.#hosts.runBinary(node, this.file, words);
    if (result.code !== EXIT.ok) run.fail(`refused: ${hint}: ${result.err}`);
  }

  requireDone(): void {
    const { level } = this.#run.view.cluster!;
    if (level !== this.level) this.#run.fail(`upgrade: the cluster is at level ${level} instead of ${this.level}`);
    for (const name of NODES) this.#requireVersion(name, this.#version);
  }

  requireUnchanged(): void {
    for (const { name, version, state } of this.#nodes) {
      this.#requireVersion(name, version);
      if (this.#hosts.findState(name) !== state) this.#run.fail(`old state: ${name} has not returned to the state that it had`);
    }
  }

  #requireVersion(node: string, expected: string | undefined): void {
    const version = this.#hosts.readVersion(node);
    if (version !== expected) this.#run.fail(`upgrade: ${node} runs ${version ?? "no agent"} instead of ${expected}`);
  }
}
