/**
 * The procedures from the how-to guides that involve several hosts. Each is one line of a script, such as `restore-state n1`, and its commands are in
 * the transcript. It is skipped unless the cluster is healthy, and must then succeed.
 */
import { HOUR_MS } from "../../src/base/units.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { getBootIds } from "../../src/model/cluster/shutdown.ts";
import type { View } from "../../src/model/view.ts";
import { isExcused } from "./excuses.ts";
import { attackStore } from "./object-lock.ts";
import type { Run } from "./run.ts";
import { HOME, type Hosts, NODES } from "./testbed.ts";

const IDLE_LIMIT_MS = 10_000;
const RETURN_LIMIT_MS = 3 * 60_000;

const SAVED_STATES = new WeakMap<Run, { file: string; disks: string }>();

type Procedure = (run: Run, hosts: Hosts, node: string) => Promise<void>;

const PROCEDURES = {
  /** docs/how-to/state-backups.md, with a backup that is current. */
  async "restore-state"(run, hosts, node) {
    await saveState(run, node);
    await restoreSavedState(run, hosts, node);
  },

  "save-state": (run, _hosts, node) => saveState(run, node),

  /** Goes back to the last `save-state`. Backups, their stores and schedules may have changed since. */
  "restore-saved-state": restoreSavedState,

  /** docs/how-to/quorum-loss.md */
  recover: (run, hosts, node) => rebuildFrom(run, hosts, node, () => "cluster recover"),

  /** docs/how-to/nodes.md: a host fails for good, with its disks, and a new one gets its name. */
  async "replace-node"(run, hosts, node) {
    for (const fault of ["fail-disk", "power-off"]) await run.step(`${fault} ${node}`);
    await run.waitUntil(() => run.view.nodes.get(run.view.nodeIdByName.get(node)!)!.state !== "ready", RETURN_LIMIT_MS);
    await run.require(`node delete ${node} --dead --confirmed --yes --wait`);
    await run.require(`token create --voter > ${HOME}/token`);
    hosts.boot(node);
    hosts.deleteDataDirectory(node);
    hosts.startAgent(node, ["join", `--token-file=${HOME}/token`]);
    await run.step("repair");
    const hasJoined = (): boolean => [...run.view.nodes.values()].filter(({ role }) => role === "voter").length === NODES.length;
    if (!(await run.waitUntil(() => hasJoined() && run.areNodesUp, RETURN_LIMIT_MS))) run.fail(`stuck: ${node} has not joined`);
  },

  /** docs/how-to/cluster-shutdown.md */
  async "shut-down"(run, _hosts, node) {
    const areBack = expectVmsBack(run);
    await run.require("cluster shutdown --yes", node);
    for (const name of NODES) await run.step(`power-off ${name}`);
    await run.step("repair");
    await areBack();
  },

  /** docs/how-to/rolling-reboot.md. It may be refused, or stop at a VM that cannot migrate, but must not get stuck. */
  async "rolling-reboot"(run, _hosts, node) {
    const [boots, areBack] = [getBootIds(run.view), expectVmsBack(run)];
    if ((await run.roost("cluster reboot --time-limit 2m --no-wait --yes", node)).code !== EXIT.ok) return;
    const hasEnded = (): boolean => run.view.cluster!.reboot?.state !== "running";
    if (!(await run.waitUntil(hasEnded, 4 * RETURN_LIMIT_MS))) return run.fail("stuck: the rolling reboot does not end");
    const { state, problem = "" } = run.view.cluster!.reboot!;
    if (state === "stopped" && !isExcused("rolling reboot that stops", /cannot leave|migrate back|still has/.test(problem)))
      return run.fail(`stuck: ${problem}`);
    if (state === "done" && Object.entries(getBootIds(run.view)).some(([id, boot]) => boots[id] === boot))
      return run.fail("stuck: a host has not rebooted");
    await areBack();
  },

  /** docs/explanation/restarts.md: a VM whose guest has powered itself off restarts only under the policy `always`. */
  async "check-restart-policy"(run, _hosts, name) {
    const vm = run.view.vms.get(run.view.vmIdByName.get(name) ?? "");
    const isScheduled = [...run.view.schedules.values()].some(({ action }) => action !== "snapshot");
    if (vm?.state !== "running" || vm.instance !== undefined || vm.member !== undefined || isScheduled) return;
    await run.step(`guest-shutdown ${name}`);
    await run.step("wait 3000");
    if (vm.definition.restart === "always") return await run.requireRunning([vm.id]);
    const { state } = run.view.vms.get(vm.id)!;
    if (state !== "stopped") run.fail(`restart policy: VM ${name} is ${state} after its guest has powered off`);
  },

  "attack-store": attackStore,

  /** Lets the locks of backups run out. */
  async "skip-hours"(run, hosts, hours) {
    hosts.skipTime(Number(hours) * HOUR_MS);
    await run.step("wait 2000");
  },
} satisfies Record<string, Procedure>;

export type ProcedureName = keyof typeof PROCEDURES;

export function isProcedure(word: string): word is ProcedureName {
  return Object.hasOwn(PROCEDURES, word);
}

export async function runProcedure(run: Run, name: ProcedureName, node: string): Promise<void> {
  const { hosts } = run.testbed;
  if (hosts === null || !(await run.waitUntil(() => run.isHealthy, IDLE_LIMIT_MS))) return;
  run.checked.add(name);
  await PROCEDURES[name](run, hosts, node);
}

async function saveState(run: Run, node: string): Promise<void> {
  const saved = { file: `${HOME}/state-${run.view.index}.backup`, disks: describeDisks(run.view) };
  await run.require(`state backup ${saved.file}`, node);
  SAVED_STATES.set(run, saved);
}

async function restoreSavedState(run: Run, hosts: Hosts, node: string): Promise<void> {
  const saved = SAVED_STATES.get(run);
  if (saved?.disks !== describeDisks(run.view)) return;
  await rebuildFrom(run, hosts, node, () => {
    hosts.deleteDataDirectory(node);
    return `state restore ${saved.file} --node ${node}`;
  });
}

/** The model of the disks cannot go back in time, so a state is restored only while this is the same. */
function describeDisks({ cluster, nodes, vms, volumes, snapshots, trash }: View): string {
  return JSON.stringify([
    [cluster?.generation, cluster?.caCertificate],
    [...nodes.keys(), ...snapshots.keys(), ...trash.keys()],
    [...vms.values()].map(({ id, definition, generation, state }) => [id, definition, generation, state]),
    [...volumes.values()].map(({ id, pool, file, state, vmId, backing }) => [id, pool, file, state, vmId, backing]),
  ]);
}

/** All hosts lose power. One continues alone, and the others rejoin it. */
async function rebuildFrom(run: Run, hosts: Hosts, node: string, prepareCommand: () => string): Promise<void> {
  const [others, areBack] = [NODES.filter((name) => name !== node), expectVmsBack(run)];
  for (const name of NODES) await run.step(`power-off ${name}`);
  hosts.boot(node);
  await run.require(`${prepareCommand()} --off ${others.join()} --yes`, node);
  hosts.startAgent(node, ["up"]);
  await run.step("wait 5000");
  for (const name of others) {
    hosts.boot(name);
    // After a power cut, its state on disk may still have a VM that has since been deleted.
    await run.require(`cluster rejoin ${hosts.getApiAddress(node)} --accept-loss --yes`, name);
    hosts.startAgent(name, ["up"]);
  }
  await run.step("repair");
  await areBack();
}

/** Returns a function that waits until the HA-protected VMs that are running now are running again. */
function expectVmsBack(run: Run): () => Promise<void> {
  const promised = [...run.view.vms.values()].filter(({ state, underHa }) => state === "running" && underHa).map(({ id }) => id);
  return async () => {
    if (await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS)) await run.requireRunning(promised);
    else run.fail("stuck: the nodes have not returned");
  };
}
