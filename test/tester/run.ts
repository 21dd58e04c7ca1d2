/** One run: a fresh cluster, the steps of a script (script.ts), and everything that judges them. */
import { basename } from "node:path";
import { EXIT } from "../../src/cli/exit.ts";
import { APPLY_FAILED_MESSAGE } from "../../src/cluster/errors.ts";
import { formatText } from "../../src/model/messages/format.ts";
import { isResponsive, type NodeState } from "../../src/model/node/node.ts";
import type { Task } from "../../src/model/task/task.ts";
import type { View } from "../../src/model/view.ts";
import { isStorageClean } from "./cluster-storage.ts";
import { listBrokenPools, listLostFileUsers, TaskNeeds } from "./damage.ts";
import { DataModel } from "./data-model.ts";
import { checkSentences, compareRefusals, findUnnamedLoss, isBackupMissingOrBack, takeInventory } from "./dry-run.ts";
import { isExcused } from "./excuses.ts";
import { FAULTS, isFault } from "./faults.ts";
import { ForeignDisks } from "./foreign-disks.ts";
import { listHints } from "./hints.ts";
import { countTrashedVersions, findLeak, INVARIANTS, isOverQuota, isTenant } from "./invariants.ts";
import { isAboutAbsentFile } from "./named-files.ts";
import { LockModel } from "./object-lock.ts";
import { isProcedure, runProcedure } from "./procedures.ts";
import { checkProtection, stageDisaster } from "./protection.ts";
import { RestoreChoices } from "./restore-choice.ts";
import { type CommandLine, parseCommand, parseRedirections, resolveIds, splitWords } from "./script.ts";
import { WatchedState } from "./state.ts";
import {
  type CommandResult,
  DISK_FILE,
  type Guest,
  HOME,
  type Judge,
  listHosts,
  NODES,
  type OpenTestbed,
  PATHS,
  type RunningCommand,
  type Testbed,
} from "./testbed.ts";
import { RetentionModel } from "./retention.ts";
import { asState } from "../../src/state/state.ts";
import { HealthModel } from "./health.ts";
import { SETTINGS, SETUP } from "./setup.ts";
import { checkFailover, watchEffects } from "./forecasts.ts";
import { findClaimHold } from "../../src/model/ha/holds.ts";

const POLL_MS = 250;
/** Controllers react within this time, so a cluster that has been idle for as long stays idle. */
const IDLE_MS = 1_500;
const COMMAND_LIMIT_MS = 20 * 60_000;
const PATIENCE_MS = 60_000;
const DRY_RUN_LIMIT_MS = 30_000;
const BOOT_LIMIT_MS = 20_000;
const FAILOVER_LIMIT_MS = 3 * 60_000;
/** A node checks each of its pools, and releases the devices that it no longer uses, within this time. */
const POOL_CHECK_LIMIT_MS = 45_000;
/** Log messages that stand for a bug, whatever has been injected. */
const BUG_MESSAGES = new Set(["fatal", "API call failed with an internal error", APPLY_FAILED_MESSAGE]);
/** What JavaScript says about a mistake in the code. Controllers and jobs catch such an error, and try again. */
const BUG_TEXT =
  /Cannot (read|set|destructure) propert|is not a function|is not iterable|is not defined|before initialization|Maximum call stack/;
/** Commands that the cluster issues by itself, at any time. */
const AUTOMATIC = /^(schedule|backup-schedule)\.|^trash\.expire$|^vm\.migrate$|^node\.(drain-report|evict)$/;

const RESPONDING: ReadonlySet<NodeState> = new Set(["ready", "disabled", "draining", "maintenance"]);
const REFUSALS: readonly number[] = [EXIT.usage, EXIT.precondition];

interface Invocation {
  user: string;
  node: string;
  words: string[];
}

/** What faults that have ended have left behind. */
interface Aftermath {
  brokenPools: string[];
  lostFileUsers: string[];
  undetachedOwners: unknown[];
}

/** True for the first word of a step that is not a command. */
export function isStep(word: string): boolean {
  const others = /^(wait|wait-steps|write|foreign-disk|place-file|interrupt|fail-over|repair|check-protection|check-health|disaster)$/;
  return isFault(word) || isProcedure(word) || others.test(word);
}

function describeError({ error }: Task): string {
  return formatText(error?.message ?? "");
}

function isRebalanceBlocked({ rebalanceMoves, nodes }: View): boolean {
  return [...rebalanceMoves.values()].some(
    ({ state, fromNodeId }) => state === "migrating" && nodes.has(fromNodeId) && !isResponsive(nodes.get(fromNodeId)!),
  );
}

let currentRun: Run | undefined;

/** The daemon would log these and go on. */
export function reportUnhandled(error: unknown): void {
  currentRun?.fail(`bug: unhandled ${error instanceof Error ? error.stack : String(error)}`);
}

export class Run {
  readonly seed: number;
  readonly view: View;
  testbed!: Testbed;
  /** The names of the API methods that have succeeded. */
  readonly accepted = new Set<string>();
  /** The checks that have reached a verdict. Each is skipped unless the cluster is in a state in which it promises something. */
  readonly checked = new Set<string>();
  readonly #needs = new TaskNeeds();
  /** The files that the local pools held when the cluster was recovered, or its state was restored. */
  readonly filesAtRecovery = new Set<string>();
  /** The commands that the last one suggested. */
  hints: string[] = [];
  /** The first broken promise. Its kind comes before the colon. */
  violation: string | null = null;
  hasFaults = false;
  readonly health = new HealthModel(this);
  /** A fault may have cut work short. Unlike `hasFaults`, it stays true after a repair, and counts faults that need none. */
  mayHaveLeftovers = false;
  /** The commands and their output, and the cluster's events and warnings. */
  readonly transcript: string[] = [];
  /** The files of the volumes and images that have ever been ready. */
  readonly #completedFiles = new Set<string>();
  readonly foreignDisks = new ForeignDisks();
  readonly #state = new WatchedState((violation) => this.fail(violation));
  readonly model = new DataModel(this.#state.view, (violation) => this.fail(violation));
  readonly retention = new RetentionModel(
    this.#state.view,
    (violation) => this.fail(violation),
    () => this.#nowMs,
  );
  readonly locks = new LockModel(
    this.#state.view,
    (violation) => this.fail(violation),
    () => this.testbed.hosts?.wallMs ?? 0,
  );
  readonly #restoreChoices = new RestoreChoices(this.#state.view, (violation) => this.fail(violation));
  /** The agents whose hello the cluster has accepted. */
  readonly #registeredAgents = new WeakSet<object>();
  #background: RunningCommand[] = [];
  #lossCode = "00000000";
  #lastTaskChangeMs = 0;
  #taskSteps = 0;
  #automaticCommands = 0;
  #userCommands = 0;
  /** Each time that a service has acted on a member, oldest first. */
  readonly #memberSteps: { service: string; vmId: string }[] = [];
  /** When a node has last failed to detach the volumes of an owner, such as `vm-ID`. */
  readonly #failedDetachAtMs = new Map<unknown, number>();
  #repairedAtMs = 0;

  /** The caller closes the testbed. */
  static async start(seed: number, openTestbed: OpenTestbed): Promise<Run> {
    const run = (currentRun = new Run(seed));
    const testbed = (run.testbed = await openTestbed(seed, run.#createJudge()));
    const countVoters = (): number => [...run.view.nodes.values()].filter(({ role }) => role === "voter").length;
    await run.waitUntil(() => countVoters() === NODES.length, COMMAND_LIMIT_MS);
    for (const node of listHosts(run.view)) run.#registeredAgents.add(testbed.findAgent(node)!);
    testbed.writeFile(DISK_FILE.path, DISK_FILE.content);
    testbed.writeFile(`${HOME}/100.conf`, "name: old\nmemory: 128\ncores: 1\nvirtio0: local:vm-100-disk-0,size=2M\n");
    const settings = Object.entries(SETTINGS).map(([key, value]) => `settings set ${key} ${value}`);
    const local = `pool create fast ${testbed.localPool ?? `--path ${PATHS.local}`}`;
    for (const line of [...settings, ...testbed.setup, local, ...SETUP]) await run.require(line);
    await run.waitUntilIdle(COMMAND_LIMIT_MS);
    run.accepted.clear();
    return run;
  }

  private constructor(seed: number) {
    const { view } = this.#state;
    const fail = (violation: string): void => this.fail(violation);
    this.seed = seed;
    this.view = view;
    this.#state.watchers.push(this.foreignDisks.watch, this.#needs.watch, ...INVARIANTS.map((watch) => watch(view, fail)));
    this.#state.watchers.push(this.retention.watch, this.locks.watch, this.#restoreChoices.watch, this.health.watch);
    this.#state.watchers.push(({ command, actor }) => ({ changes, events }) => {
      const agent = command.type === "node.hello" && this.testbed?.findAgent(view.nodes.get(command.nodeId)!.name);
      if (agent) this.#registeredAgents.add(agent);
      if (agent || changes.some(({ table }) => table === "tasks" || table === "services")) this.#lastTaskChangeMs = this.#nowMs;
      if (changes.some(({ table }) => table === "tasks" || table === "diskReplicas")) this.#taskSteps++;
      for (const { table, row } of changes)
        if (table === "volumes" && row?.state === "ready" && ["standalone", "imported"].includes(row.role.kind))
          this.#completedFiles.add(row.file);
      const isCalledLost = changes.some(({ table, row }) => table === "diskReplicas" && row?.sourceLost !== undefined);
      if (isCalledLost && this.testbed.lostFiles.size === 0)
        fail(`false alarm: ${command.type} calls disks lost that no fault has touched`);
      if (command.type === "service.step" && "vmIds" in command.step)
        for (const vmId of command.step.vmIds) this.#memberSteps.push({ service: actor.slice("service:".length), vmId });
      if (actor.startsWith("user:")) this.#userCommands++;
      else if (AUTOMATIC.test(command.type)) this.#automaticCommands++;
      for (const { kind, subjectName, message } of events) this.log(`    ${kind} ${subjectName}: ${formatText(message)}`);
    });
  }

  /** Zero until the testbed is open. */
  get #nowMs(): number {
    return this.testbed?.nowMs ?? 0;
  }

  fail(violation: string): void {
    if (this.violation === null) this.log(`VIOLATION ${violation}`);
    this.violation ??= violation;
  }

  async step(line: string): Promise<void> {
    const resolved = resolveIds(line, this.view, this.#lossCode);
    this.log(resolved);
    const command = parseCommand(resolved);
    const [name = "", ...args] = splitWords(resolved);
    if (command !== null) await this.#runLine(command);
    else if (name === "wait") await this.#wait(Number(args[0]));
    else if (name === "wait-steps") await this.#waitForTaskSteps(Number(args[0]));
    else if (name === "write") this.testbed.writeFile(args[0]!, args[1]!.replaceAll("\\n", "\n"));
    else if (name === "foreign-disk")
      this.foreignDisks.create(this.testbed, { node: args[0]!, pool: args[1] === "fast" ? "local" : "shared" }, args[2]!);
    else if (name === "place-file") this.foreignDisks.place(this.testbed, args);
    else if (name === "interrupt") for (const running of this.#background) running.interrupt();
    else if (name === "fail-over") await this.#checkFailover(args[0]!);
    else if (name === "check-protection") await checkProtection(this);
    else if (name === "check-health") await this.health.check();
    else if (name === "disaster") await stageDisaster(this, args[0]!);
    else if (name === "repair") await this.#repair();
    else if (isProcedure(name)) await runProcedure(this, name, args);
    else if (isFault(name)) {
      this.health.noteFault(name, args);
      await this.testbed.inject(name, args);
      if (name === "fail-disk") this.foreignDisks.destroy(args[0]!);
      if (FAULTS[name].isInstant !== true) this.#restoreChoices.noteFault(name, args);
      // The cluster is not idle until it has noticed.
      if (name === "guest-shutdown" || name === "kill-qemu") this.#lastTaskChangeMs = this.#nowMs;
      this.retention.hasDamage ||= name === "damage-chunk";
      this.mayHaveLeftovers ||= FAULTS[name].leavesNothing !== true;
      // A detach that has had its time to be retried is not excused again by a later fault.
      if (!this.hasFaults) this.#forgetRetriedDetaches();
      this.hasFaults ||= FAULTS[name].isInstant !== true;
    } else throw new Error(`unknown step: ${line}`);
    if (!this.model.isRewound) this.testbed.checkIdleVolumes();
  }

  /** A host whose agent is running. A voter comes first, because a node that has just rejoined refuses changes. */
  #chooseHost(): string {
    const running = NODES.filter((name) => this.testbed.findAgent(name) !== undefined);
    const isVoter = (name: string): boolean => this.view.nodes.get(this.view.nodeIdByName.get(name) ?? "")?.role === "voter";
    return running.find(isVoter) ?? running[0] ?? NODES[0];
  }

  /** Runs a command as root. */
  async roost(line: string, node = this.#chooseHost()): Promise<CommandResult> {
    this.log(`root@${node}$ roost ${line}`);
    return await this.#finish(this.#start({ user: "root", node, words: splitWords(line) }));
  }

  async require(line: string, node?: string): Promise<void> {
    const { code, err } = await this.acceptAnyLoss(line, node);
    if (code !== EXIT.ok) this.fail(`refused: roost ${line}: ${err}`);
  }

  /** Repeats the command with `--accept-loss` if it asks for that. */
  async acceptAnyLoss(line: string, node?: string): Promise<CommandResult> {
    const result = await this.roost(line, node);
    // `vm failover` takes the flag without a code.
    const [, consent] = /`(--accept-loss \w+)`/.exec(result.err) ?? /pass `(--accept-loss)`/.exec(result.err) ?? [];
    return consent === undefined ? result : await this.roost(`${line} ${consent}`, node);
  }

  /** Leaves out those that wait for a user: for a VM that fits nowhere, or for a member that its service may not touch. */
  listOpenTasks(): Task[] {
    const { tasks, vms, services } = this.view;
    const waiting = [...vms.values()].flatMap(({ id, claim, pendingReasons, member, state, definition }) => {
      if (claim === null && pendingReasons.length > 0) return [id, member?.serviceId];
      const isHeld =
        claim?.guest?.stopRefusedAtMs !== undefined || state === "paused" || state === "suspended" || definition.protected === true;
      return isHeld ? [member?.serviceId] : [];
    });
    for (const { id, refusal } of services.values()) if (refusal !== undefined) waiting.push(id);
    return [...tasks.values()].filter(
      ({ endedAtMs, object }) => endedAtMs === null && !isExcused("task that waits for a user", waiting.includes(object.id)),
    );
  }

  get areNodesUp(): boolean {
    return [...this.view.nodes.values()].every(
      ({ name, state }) => state === "removed" || (RESPONDING.has(state) && this.#registeredAgents.has(this.testbed.findAgent(name)!)),
    );
  }

  get isIdle(): boolean {
    this.#background = this.#background.filter(({ result }) => result === null);
    return (
      !this.hasFaults &&
      this.#background.length === 0 &&
      this.#nowMs - this.#lastTaskChangeMs >= IDLE_MS &&
      this.areNodesUp &&
      this.view.cluster?.reboot?.state !== "running" &&
      this.listOpenTasks().length === 0
    );
  }

  waitUntilIdle(limitMs: number): Promise<boolean> {
    return this.waitUntil(() => this.isIdle, limitMs);
  }

  async waitUntil(isTrue: () => boolean, limitMs: number): Promise<boolean> {
    for (let waitedMs = 0; waitedMs < limitMs && !isTrue() && this.violation === null; waitedMs += POLL_MS)
      await this.testbed.runUntil(() => false, POLL_MS);
    return isTrue();
  }

  /** Also lets the guests boot. Otherwise few real ones would live long enough to write. */
  async #wait(durationMs: number): Promise<void> {
    await this.testbed.runUntil(() => false, durationMs);
    await this.#waitForGuests();
  }

  async #waitForGuests(): Promise<void> {
    const isBooting = ({ vmId, bootId }: Guest): boolean => bootId === "" && this.view.vms.get(vmId)?.state === "running";
    await this.waitUntil(() => !this.testbed.listGuests().some(isBooting), BOOT_LIMIT_MS);
  }

  async #waitForTaskSteps(count: number): Promise<void> {
    const end = this.#taskSteps + count;
    await this.testbed.runUntil(() => this.#taskSteps >= end, IDLE_MS);
  }

  async #repair(): Promise<void> {
    this.health.noteRepair();
    await this.testbed.repair();
    if (this.hasFaults) this.#repairedAtMs = this.#nowMs;
    this.hasFaults = false;
    this.#restoreChoices.noteRepair();
    this.#lastTaskChangeMs = this.#nowMs;
  }

  async #runLine({ user, node, commands, mode }: CommandLine): Promise<void> {
    const all = commands.map((words) => ({ user, node, words }));
    const first = all[0]!;
    // Confirm a fence only if the node is powered off.
    if (first.words.includes("--confirmed") && !listHosts(this.view).some((name) => name === first.words[2] && !this.testbed.isOn(name)))
      return;
    if (mode === "background") this.#background.push(this.#start(first));
    else if (mode === "undo") await this.#checkUndo(first, all[1]!);
    else if (mode === "overlap") await this.#checkOverlap(all);
    else if (mode === "dry-run" && !this.hasFaults && (await this.waitUntilIdle(2 * IDLE_MS))) await this.#checkDryRun(first);
    else await this.#finish(this.#start(first));
  }

  get arePoolsUsable(): boolean {
    return listBrokenPools(this.view).length === 0;
  }

  /** Nothing is in progress, and no fault has left a trace that would justify a refusal. */
  get isHealthy(): boolean {
    const { nodes, vmBackups } = this.view;
    const areNodesFine = [...nodes.values()].every(({ state }) => state === "removed" || state === "ready") && this.arePoolsUsable;
    const hasDamage =
      listLostFileUsers(this.view, this.testbed.lostFiles).length > 0 || [...vmBackups.values()].some(({ damaged }) => damaged);
    const areStoresScanned = [...this.view.backupStores.values()].every(({ scannedAtMs }) => scannedAtMs !== undefined);
    const isRebootUnfinished = this.view.cluster?.reboot?.state === "stopped";
    return this.isIdle && areNodesFine && !isRebootUnfinished && !hasDamage && areStoresScanned && isStorageClean(this.view);
  }

  async #checkUndo(change: Invocation, undo: Invocation): Promise<void> {
    const namedVmIds = change.words.flatMap((word) => this.view.vmIdByName.get(word) ?? []);
    await this.waitUntilIdle(4 * IDLE_MS);
    const isOtherVm = namedVmIds.some((id) => !this.view.vms.has(id));
    const wasHealthy = this.isHealthy;
    const wasSuspended = namedVmIds.some((id) => this.view.vms.get(id)?.state === "suspended");
    const wasOverQuota = namedVmIds.some((id) => isOverQuota(this.view, id));
    const automaticCommands = this.#automaticCommands;
    if ((await this.#finish(this.#start(change))).code !== EXIT.ok) return;
    await this.waitUntilIdle(wasHealthy ? DRY_RUN_LIMIT_MS : 0);
    const { code, err } = await this.#finish(this.#start(undo));
    if (!wasHealthy || automaticCommands !== this.#automaticCommands) return;
    this.checked.add("undo");
    if (!REFUSALS.includes(code) || !this.isHealthy) return;
    const vm = [...this.view.vms.values()].find(({ definition }) => undo.words.includes(definition.name));
    if (isExcused("undo over the quota", err.includes("quota exceeded") && countTrashedVersions(this.view, vm?.id ?? "") >= 2)) return;
    if (isExcused("undelete over a lowered quota", wasOverQuota && undo.words[1] === "undelete" && err.includes("quota exceeded"))) return;
    if (isExcused("undo against a policy", /no node could start VM .*: policy /.test(err))) return;
    if (isExcused("undo for a replaced VM", isOtherVm)) return;
    if (isExcused("resume after a recovery", wasSuspended && err.includes("was suspended before the cluster was recovered"))) return;
    this.fail(`needless refusal: roost ${undo.words.join(" ")}: ${err}`);
  }

  async #checkOverlap(invocations: readonly Invocation[]): Promise<void> {
    const results: CommandResult[] = [];
    for (const running of invocations.map((one) => this.#start(one))) results.push(await this.#finish(running));
    const refused = results.findIndex(({ code }) => REFUSALS.includes(code));
    // If it is accepted by itself, then only the overlap was in its way.
    if (refused >= 0 && !this.hasFaults && (await this.#finish(this.#start(invocations[refused]!))).code === EXIT.ok)
      this.fail(`needless refusal: roost ${invocations[refused]!.words.join(" ")}: ${results[refused]!.err}`);
  }

  #start({ user, node, words }: Invocation): RunningCommand {
    const context = isTenant(user) ? [`--context=${HOME}/${user}.yaml`] : [];
    const { argv, input, outputPath } = parseRedirections(words);
    const judgeRestore = this.#restoreChoices.follow(user, argv);
    return this.testbed.start(node, { words: [...argv, ...context], input }, ({ code, out, err }) => {
      if (outputPath !== undefined && code === EXIT.ok && !argv.includes("--dry-run")) this.testbed.writeFile(outputPath, out);
      const output = out + err;
      this.log(`${output.trimEnd()}${code === EXIT.ok ? "" : ` [exit ${code}]`}`.replaceAll(/^/gm, "  | "));
      judgeRestore({ code, out, err });
      this.hints = listHints(output);
      const [, lossCode] = /`--accept-loss (\w+)`/.exec(err) ?? [];
      if (lossCode !== undefined) this.hints = [...this.hints, `${words.join(" ")} --accept-loss $LOSS`];
      this.#lossCode = lossCode ?? this.#lossCode;
      if (/error: unknown (command|option)/.test(err)) this.fail(`usage: roost ${words.join(" ")}: ${err}`);
      if (isTenant(user) && /`roost user set \S+ --role /.test(err))
        this.fail(`hint: tenant ${user} is told to ask for a role in the cluster`);
      const leak = isTenant(user) ? findLeak(this.view, user, words.join(" "), output) : undefined;
      if (leak !== undefined) this.fail(`tenants: ${user} was shown ${leak} by roost ${words.join(" ")}: ${output}`);
    });
  }

  async #finish(running: RunningCommand): Promise<CommandResult> {
    // A task waits for blocked storage, and only a later step can end the fault.
    if (this.view.ceph.size > 0 || this.hasFaults) await this.testbed.runUntil(() => running.result !== null, PATIENCE_MS);
    const isBlocked = (): boolean => !isStorageClean(this.view) || isExcused("rebalance from a failed node", isRebalanceBlocked(this.view));
    if (running.result === null && isBlocked()) running.interrupt();
    if (!(await this.testbed.runUntil(() => running.result !== null, COMMAND_LIMIT_MS))) this.fail("stuck: a command never ends");
    return running.result ?? { code: EXIT.timeout, out: "", err: "" };
  }

  async #checkDryRun(command: Invocation): Promise<void> {
    // A guest that is still booting would make a shutdown fail.
    await this.#waitForGuests();
    const automaticCommands = this.#automaticCommands;
    const userCommands = this.#userCommands;
    const isTesting = [...this.view.selfTests.values()].some(({ phase }) => phase !== "done");
    if (isExcused("dry run during a self-test", isTesting)) return void (await this.#finish(this.#start(command)));
    const before = takeInventory(this.view, this.testbed);
    const judgeEffects = watchEffects(this.view);
    const earlierSteps = this.#memberSteps.length;
    const dry = await this.#finish(this.#start({ ...command, words: [...command.words, "--dry-run"] }));
    if (this.#userCommands !== userCommands) this.fail(`dry run: roost ${command.words.join(" ")} changed the state`);
    const checkTasks = this.expectTasksToSucceed();
    // A cluster shutdown stops its VMs a moment after the command.
    const isSameState = this.isIdle && this.view.cluster?.shutdown === undefined;
    const { index } = this.view;
    const real = await this.#finish(this.#start(command));
    const hasEnded = real.code === EXIT.ok && (await this.waitUntilIdle(DRY_RUN_LIMIT_MS));
    if (!isSameState || this.#automaticCommands !== automaticCommands) return;
    this.checked.add("dry run");
    checkTasks(`roost ${command.words.join(" ")}`);
    if (isExcused("failure in a broken pool", real.code === EXIT.timeout && listBrokenPools(this.view).length > 0)) return;
    const allEvents = asState(this.view).events.since(index + 1, Infinity);
    const isOutdated = isExcused("dry run with an outdated scan", command.words[0] === "restore" && allEvents.some(isBackupMissingOrBack));
    // A bulk action's own task only records the request, even if all of it is refused.
    const events = allEvents.filter(
      ({ actor, subjectId }) => actor.startsWith("user:") && this.view.tasks.get(subjectId)?.action !== "bulk",
    );
    const namedServices = command.words[0] === "service" ? command.words.flatMap((word) => word.split(/\W/)) : [];
    const replacedIds = this.#memberSteps.slice(earlierSteps).flatMap(({ service, vmId }) => (namedServices.includes(service) ? [] : vmId));
    const mismatch = isOutdated
      ? checkSentences(command.words, dry, [])
      : (compareRefusals(dry, real) ??
        checkSentences(command.words, dry, events) ??
        (hasEnded ? (findUnnamedLoss(dry, before, takeInventory(this.view, this.testbed), replacedIds) ?? judgeEffects(dry, real)) : null));
    if (mismatch !== null) this.fail(`dry run: roost ${command.words.join(" ")}: ${mismatch}`);
  }

  /** For a cluster without faults. Returns a function that checks the tasks that have been created since. */
  expectTasksToSucceed(): (cause: string) => void {
    this.#forgetRetriedDetaches();
    const oldTasks = new Set(this.view.tasks.keys());
    const before: Aftermath = {
      brokenPools: listBrokenPools(this.view),
      lostFileUsers: listLostFileUsers(this.view, this.testbed.lostFiles),
      undetachedOwners: [...this.#failedDetachAtMs.keys()],
    };
    return (cause) => {
      // A bulk action's refusals are those of its command, which are judged like any other.
      const isRefused = (task: Task): boolean => task.action === "bulk" && /^it was refused for \d+ of \d+ VMs$/.test(describeError(task));
      for (const task of this.view.tasks.values())
        if (!oldTasks.has(task.id) && task.state === "failed" && !isRefused(task) && !this.#isFailureExcused(task, before))
          this.fail(`needless failure: ${cause}: task ${task.id} (${task.action}): ${describeError(task)}`);
    };
  }

  /** Returns a function that says whether a service has acted on a VM since. */
  followServices(): (vmId: string) => boolean {
    const earlierSteps = this.#memberSteps.length;
    return (vmId) => this.#memberSteps.slice(earlierSteps).some((step) => step.vmId === vmId);
  }

  /** True for an error that names a disk's source whose import never succeeded. */
  isAboutUnimportedFile(message: string): boolean {
    const [, file] =
      /(?:volume|file) "(?:\w+\/)?(file\d+\.raw|image-[\w.-]+)" (?:in pool "\w+" )?(?:\(\S+\) )?not found/.exec(message) ?? [];
    return isExcused(
      "VM whose source never existed",
      isAboutAbsentFile(this.view, message) || (file !== undefined && !this.#completedFiles.has(file)),
    );
  }

  /** Leaves those whose node may not have checked its pools again since the detach failed, or since the faults ended. */
  #forgetRetriedDetaches(): void {
    for (const [owner, atMs] of this.#failedDetachAtMs)
      if (this.#nowMs - Math.max(atMs, this.#repairedAtMs) >= POOL_CHECK_LIMIT_MS) this.#failedDetachAtMs.delete(owner);
  }

  /** Once the faults have ended, a task may fail only over what one of them has left behind, and must name that. */
  #isFailureExcused(task: Task, { brokenPools, lostFileUsers, undetachedOwners }: Aftermath): boolean {
    const message = describeError(task);
    const lostNames = [...this.testbed.lostFiles].map((lost) => basename(lost));
    // A VM is not yet among the users of a volume that it could not attach.
    const isAttach = message.includes("was not added");
    const namesLostFile = lostNames.some((name) => message.includes(isAttach ? name : `"${name}"`));
    const saysMissing =
      task.error?.code === "not-found" || /is missing|No such file|no longer exists|was deleted or replaced|\bEIO\b/.test(message);
    const namesBrokenPool = [...brokenPools, ...listBrokenPools(this.view)].some((name) => message.split(/[^\w-]+/).includes(name));
    const namesDamage = task.error?.code === "damaged" || /is not fully restored: chunk .* is damaged/.test(message);
    const isStillAttached = undetachedOwners.includes(`vm-${task.object.id}`) && /could not fence off .* is in use on node/.test(message);
    return (
      isExcused(
        "failure over a lost file",
        (namesLostFile && lostFileUsers.length > 0) || (saysMissing && this.#needs.list(task).some((id) => lostFileUsers.includes(id))),
      ) ||
      isExcused("failure over a damaged chunk", this.retention.hasDamage && namesDamage) ||
      isExcused("failure in a broken pool", namesBrokenPool) ||
      isExcused("start after a failed detach", isStillAttached) ||
      isExcused("restore test without a pattern", task.action === "test-backup" && message.includes("no guest agent responded")) ||
      this.isAboutUnimportedFile(message)
    );
  }

  /** Powers a node off. If nothing else is wrong, each VM that was called HA-protected must then run elsewhere. */
  async #checkFailover(nodeName: string): Promise<void> {
    if (!this.hasFaults) await this.waitUntilIdle(4 * IDLE_MS);
    await checkFailover(this, nodeName);
  }

  /** Waits until each VM is running, unless a schedule may have stopped it. */
  async requireRunning(vmIds: readonly string[], { mustFit = false } = {}): Promise<void> {
    const listMissing = (): string[] =>
      vmIds.flatMap((id) => {
        const vm = this.view.vms.get(id);
        const isRunning = this.testbed.listGuests().some((guest) => guest.vmId === id && guest.isRunning);
        if (isRunning || vm === undefined) return [];
        const isScheduled = [...this.view.schedules.values()].some(({ action, vmIds: ids }) => action === "stop" && ids.includes(id));
        const hasNoPlace =
          vm.pendingReasons.length > 0 || findClaimHold(this.view.nodes.get(vm.claim?.nodeId ?? ""), vm)?.reason === "no-node";
        return isExcused("VM that need not come back", isScheduled || (!mustFit && hasNoPlace)) ? [] : vm.definition.name;
      });
    if (!(await this.waitUntil(() => listMissing().length === 0, FAILOVER_LIMIT_MS)))
      this.fail(`failover: ${listMissing().join()} did not come back`);
  }

  #createJudge(): Judge {
    const fail = (violation: string): void => this.fail(violation);
    const { model } = this;
    this.#state.watchers.push(model.watch);
    return {
      view: this.view,
      model,
      fail,
      watch: (watcher) => void this.#state.watchers.push(watcher),
      onLog: (node, level, message, fields) => {
        const isProblem = level === "warn" || level === "error";
        if (BUG_MESSAGES.has(message) || (isProblem && BUG_TEXT.test(JSON.stringify(fields ?? {}))))
          fail(`bug: ${message}: ${JSON.stringify(fields)}`);
        if (message === "failed to detach a VM's volumes") this.#failedDetachAtMs.set(fields.owner, this.#nowMs);
        if (isProblem) this.log(`    ${node} ${level}: ${message} ${JSON.stringify(fields)}`);
      },
      onRebuild: (...args) => {
        this.#state.rebuild(...args);
        this.retention.noteRebuild();
      },
      apply: (...args) => this.#state.apply(...args),
      onCall: (method) => this.accepted.add(method),
      onConsensusMessage: (...args) => this.#state.receive(...args),
      onSwitchBase: (base) => this.#state.noteSwitchBase(base),
    };
  }

  log(line: string): void {
    this.transcript.push(`${(this.#nowMs / 1_000).toFixed(3).padStart(8)} ${line}`);
  }
}
