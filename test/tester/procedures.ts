/**
 * The procedures from the how-to guides, here and in procedures/. Each is one line of a script, such as `restore-state n1`, and its commands are in
 * the transcript. It is skipped unless the cluster is healthy, and must then succeed.
 */
import { HOUR_MS } from "../../src/base/units.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { getBootIds } from "../../src/model/cluster/shutdown.ts";
import type { View } from "../../src/model/view.ts";
import { isExcused } from "./excuses.ts";
import { attackStore } from "./object-lock.ts";
import { useCloud } from "./procedures/clouds.ts";
import { createRecoveryKey, CREDENTIAL_PROCEDURES, expectSecretsBack } from "./procedures/credentials.ts";
import { GUEST_PROCEDURES } from "./procedures/guests.ts";
import { RENAME_PROCEDURES } from "./procedures/renames.ts";
import { PAUSE_PROCEDURES } from "./procedures/ha-pause.ts";
import { HOLD_PROCEDURES } from "./procedures/holds.ts";
import { KEEPER_PROCEDURES, requireCurrentKeepers } from "./procedures/keepers.ts";
import { LINK_PROCEDURES } from "./procedures/links.ts";
import { expectGuestsUndisturbed, expectVmsBack, type Procedure, RETURN_LIMIT_MS, type Verdict } from "./procedures/support.ts";
import { SWITCH_PROCEDURES } from "./procedures/switches.ts";
import { UPGRADE_PROCEDURES } from "./procedures/upgrades.ts";
import type { Run } from "./run.ts";
import { HOME, type Hosts, NODES } from "./testbed.ts";
import { type Volume, volumeNodeId } from "../../src/model/volume/volume.ts";
import { findStateBackupStore, findStoreStatus } from "../../src/model/cluster/state-backup.ts";
import { ReviewJudge } from "./procedures/review.ts";

const IDLE_LIMIT_MS = 10_000;
const REVIEW_MS = 4_000;
const STATE_BACKUP_LIMIT_MS = 300_000;

const SAVED_STATES = new WeakMap<Run, { file: string; members: string }>();

const PROCEDURES = {
  ...CREDENTIAL_PROCEDURES,
  ...GUEST_PROCEDURES,
  ...HOLD_PROCEDURES,
  ...KEEPER_PROCEDURES,
  ...LINK_PROCEDURES,
  ...PAUSE_PROCEDURES,
  ...RENAME_PROCEDURES,
  ...SWITCH_PROCEDURES,
  ...UPGRADE_PROCEDURES,

  /** docs/how-to/state-backups.md, with a backup that is current. */
  async "restore-state"(run, hosts, node) {
    await saveState(run, node);
    return await restoreSavedState(run, hosts, node);
  },

  /** The same on a host that has lost its key too, so that only the recovery key can decrypt the backup's secrets. */
  async "restore-with-key"(run, hosts, node) {
    const key = await createRecoveryKey(run);
    const checkSecrets = await expectSecretsBack(run);
    const file = `${HOME}/state-${run.view.index}.backup`;
    await run.require(`state backup ${file}`, node);
    await rebuildFrom(run, hosts, node, () => {
      hosts.deleteDataDirectory(node);
      hosts.deleteKeys(node);
      return `state restore ${file} --node ${node} --recovery-key-file ${key}`;
    });
    await checkSecrets();
  },

  /** Nobody asks for a backup. Five minutes after a change, the first store and the recovery key bring it back. */
  async "restore-from-store"(run, hosts, node) {
    const address = findStateBackupStore(run.view)?.address;
    if (address?.kind !== "dir") return "skipped";
    const key = await createRecoveryKey(run);
    const checkSecrets = await expectSecretsBack(run);
    await run.step("wait 35000");
    const user = `late${run.view.index}`;
    await run.require(`user create ${user} --vdc default=viewer`);
    const { index } = run.view;
    const isSaved = (): boolean => (findStoreStatus(run.view)?.last?.index ?? 0) >= index;
    if (!(await run.waitUntil(isSaved, STATE_BACKUP_LIMIT_MS)))
      return run.fail("data loss: a change is in no state backup after five minutes");
    await rebuildFrom(run, hosts, node, () => {
      hosts.deleteDataDirectory(node);
      hosts.deleteKeys(node);
      return `state restore ${address.path} --node ${node} --recovery-key-file ${key}`;
    });
    if (!run.view.userIdByName.has(user)) run.fail(`data loss: the restored state lacks the user ${user}`);
    await checkSecrets();
  },

  /** At any step, also inside a task or during a fault. */
  "save-state": (run, _hosts, node) => saveState(run, node),

  /** Goes back to the last `save-state`, whatever has happened to VMs, volumes and backups since. The review lasts for the given ms. */
  "restore-saved-state": restoreSavedState,

  /** docs/how-to/recovery.md#quorum-loss */
  recover: (run, hosts, node) => rebuildFrom(run, hosts, node, () => "cluster recover"),

  /** docs/how-to/nodes.md: a host fails for good, with its disks, and a new one gets its name. */
  async "replace-node"(run, hosts, node) {
    await run.step(`fail-disk ${node}`);
    await rejoinAsNewNode(run, hosts, node);
  },

  /** docs/how-to/nodes.md#reinstall: only the system disk fails. */
  async "reinstall-node"(run, hosts, node) {
    const before = listLocalFiles(run, node);
    await rejoinAsNewNode(run, hosts, node);
    const findPool = () => run.view.nodes.get(run.view.nodeIdByName.get(node)!)!.info?.pools.find(({ foreign }) => foreign !== undefined);
    if (!(await run.waitUntil(() => findPool() !== undefined, RETURN_LIMIT_MS))) run.fail(`stuck: ${node} has not reported its pool`);
    await run.require(`pool take-over fast --node ${node} --yes --wait`);
    // A VM that has failed over has other files.
    const isReplaced = ({ id, file }: Volume): boolean => (run.view.volumes.get(id)?.file ?? file) !== file;
    await run.waitUntil(() => findPool() === undefined, RETURN_LIMIT_MS);
    const after = listLocalFiles(run, node).map(({ id }) => id);
    const lost = before.filter((volume) => !after.includes(volume.id) && !isReplaced(volume));
    if (lost.length > 0) run.fail(`lost: ${lost.map(({ file }) => file).join(", ")} did not come back to ${node}`);
  },

  /** docs/how-to/cluster-shutdown.md */
  async "shut-down"(run, _hosts, node) {
    const areBack = expectVmsBack(run);
    await run.require("cluster shutdown --yes", node);
    for (const name of NODES) await run.step(`power-off ${name}`);
    await run.step("repair");
    await areBack();
  },

  /** docs/how-to/cluster-shutdown.md#ups. `low-battery n1 n2` first cuts those nodes off, and then every host runs the command. */
  async "low-battery"(run, _hosts, ...cutOff) {
    const areBack = expectVmsBack(run);
    for (const name of cutOff) await run.step(`partition ${name}`);
    for (const name of NODES) await run.roost("cluster shutdown --yes --poweroff --time-limit 10s", name);
    const left = run.testbed.listGuests();
    if (left.length > 0) run.fail(`stuck: ${left.length} guests outlive the shutdown`);
    await run.step("wait 5000");
    for (const name of NODES) await run.step(`power-off ${name}`);
    await run.step("repair");
    await areBack();
  },

  /** docs/how-to/maintenance.md#rolling-reboot. It may be refused, or stop at a VM that cannot migrate, but must not get stuck. */
  async "rolling-reboot"(run, _hosts, node) {
    const boots = getBootIds(run.view);
    const areBack = expectVmsBack(run);
    const { code, err } = await run.roost("cluster reboot --time-limit 2m --no-wait --yes", node);
    if (isExcused("rolling reboot that is refused", /cannot reboot n\d|has not finished/.test(err))) return "skipped";
    if (code !== EXIT.ok) return run.fail(`refused: roost cluster reboot: ${err}`);
    const hasEnded = (): boolean => run.view.cluster!.reboot?.state !== "running";
    if (!(await run.waitUntil(hasEnded, 4 * RETURN_LIMIT_MS))) return run.fail("stuck: the rolling reboot does not end");
    const { state, problem = "" } = run.view.cluster!.reboot!;
    if (state === "stopped" && !isExcused("rolling reboot that stops", /cannot leave|still has|--accept/.test(problem)))
      return run.fail(`stuck: ${problem}`);
    if (state === "done" && Object.entries(getBootIds(run.view)).some(([id, boot]) => boots[id] === boot))
      return run.fail("stuck: a host has not rebooted");
    await areBack();
  },

  /** docs/how-to/nodes.md#change-address. The VMs keep running, also when the old address is gone and the agent restarts. */
  async readdress(run, hosts, node) {
    const checkGuests = expectGuestsUndisturbed(run, "a change of address");
    const address = hosts.addAddress(node);
    await run.require(`node set ${node} --address ${address}`);
    const { apiAddress, peerAddress } = run.view.nodes.get(run.view.nodeIdByName.get(node)!)!;
    if (![apiAddress, peerAddress].every((one) => one.startsWith(`${address}:`))) run.fail(`no effect: ${node} is not at ${address}`);
    hosts.removeOldAddress(node);
    await run.step(`kill-agent ${node}`);
    await run.step("wait 3000");
    if (!(await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS))) return run.fail(`stuck: ${node} has not returned`);
    // It calls every node.
    await run.require("cluster verify");
    checkGuests();
  },

  /** The VMs keep running while the HA timing changes. Then it returns to the tester's, because faster heartbeats would slow the run down. */
  async "apply-profile"(run, _hosts, node) {
    const checkGuests = expectGuestsUndisturbed(run, "a change of the HA timing");
    const before = run.view.cluster!.settings;
    await run.require("settings profile relaxed", node);
    await run.step("wait 3000");
    if (run.view.cluster!.settings["ha.claimMs"] !== 20_000) run.fail("no effect: roost settings profile relaxed");
    for (const key of ["ha.killLeadMs", "ha.claimMs", "ha.marginMs", "ha.fenceAfterMs", "ha.suspectMs", "ha.heartbeatMs"] as const)
      await run.require(`settings set ${key} ${before[key]}`, node);
    checkGuests();
  },

  "use-cloud": useCloud,

  "attack-store": attackStore,

  /** Lets the locks of backups run out. */
  async "skip-hours"(run, hosts, hours) {
    hosts.skipTime(Number(hours) * HOUR_MS);
    await run.step("wait 2000");
  },
} satisfies Record<string, Procedure>;

export type ProcedureName = keyof typeof PROCEDURES;

export const PROCEDURE_NAMES = Object.keys(PROCEDURES);

export function isProcedure(word: string): word is ProcedureName {
  return Object.hasOwn(PROCEDURES, word);
}

export function listProcedures(script: readonly string[]): ProcedureName[] {
  return script.map((line) => line.split(" ", 1)[0]!).filter(isProcedure);
}

export async function runProcedure(run: Run, name: ProcedureName, args: readonly string[]): Promise<void> {
  const { hosts } = run.testbed;
  if (hosts === null || (name !== "save-state" && !(await run.waitUntil(() => run.isHealthy, IDLE_LIMIT_MS)))) return;
  const procedure: Procedure = PROCEDURES[name];
  if ((await procedure(run, hosts, ...args)) !== "skipped") run.checked.add(name);
  if (name in UPGRADE_PROCEDURES || name in SWITCH_PROCEDURES) await requireCurrentKeepers(run, hosts);
}

async function saveState(run: Run, node: string): Promise<Verdict> {
  const saved = {
    file: `${HOME}/state-${run.view.index}.backup`,
    members: describeMembers(run.view),
  };
  if (!run.testbed.isOn(node)) return "skipped";
  const { code, err } = await run.roost(`state backup ${saved.file}`, node);
  if (code === EXIT.ok) SAVED_STATES.set(run, saved);
  // It does not wait for a healthy cluster, so the agent may still be starting after a repair.
  else if (code === EXIT.unavailable && run.mayHaveLeftovers) return "skipped";
  else if (!run.hasFaults) run.fail(`refused: roost state backup: ${err}`);
}

async function restoreSavedState(run: Run, hosts: Hosts, node: string, reviewMs?: string): Promise<Verdict> {
  const saved = SAVED_STATES.get(run);
  if (saved?.members !== describeMembers(run.view)) return "skipped";
  const prepareCommand = (): string => {
    hosts.deleteDataDirectory(node);
    return `state restore ${saved.file} --node ${node}`;
  };
  await rebuildFrom(run, hosts, node, prepareCommand, Number(reviewMs ?? REVIEW_MS));
}

/** After a change to these, a restore needs further steps of the guide. */
function describeMembers({ cluster, nodes }: View): string {
  return JSON.stringify([cluster?.generation, cluster?.caCertificate, cluster?.keyring?.publicKey, cluster?.level, ...nodes.keys()]);
}

/** All hosts lose power. One continues alone, and the others rejoin it. */
async function rebuildFrom(run: Run, hosts: Hosts, node: string, prepareCommand: () => string, reviewMs = REVIEW_MS): Promise<void> {
  const others = NODES.filter((name) => name !== node);
  // No pool has a record of a VM that has lost its last disk, so the review takes it for deleted, and says that it stays stopped.
  const areBack = expectVmsBack(run, ({ definition }) => definition.disks.length > 0);
  for (const file of NODES.flatMap((name) => run.testbed.listPoolFiles(name, "local"))) run.filesAtRecovery.add(file);
  const judge = new ReviewJudge(run);
  for (const name of NODES) await run.step(`power-off ${name}`);
  hosts.boot(node);
  await run.require(`${prepareCommand()} --off ${others.join()} --yes`, node);
  judge.noteRecovery();
  hosts.startAgent(node, ["up"]);
  await run.step("wait 5000");
  for (const name of others) {
    hosts.boot(name);
    // After a power cut, its state on disk may still have a VM that has since been deleted.
    await run.require(`cluster rejoin ${hosts.getApiAddress(node)} --accept-loss --yes`, name);
    hosts.startAgent(name, ["up"]);
  }
  await run.step("repair");
  await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS);
  await judge.review(reviewMs);
  await areBack();
}

async function rejoinAsNewNode(run: Run, hosts: Hosts, node: string): Promise<void> {
  await run.step(`power-off ${node}`);
  await run.waitUntil(() => run.view.nodes.get(run.view.nodeIdByName.get(node)!)!.state !== "ready", RETURN_LIMIT_MS);
  await run.require(`node delete ${node} --dead --confirmed --yes --wait`);
  await run.require(`token create --voter > ${HOME}/token`);
  hosts.boot(node);
  hosts.deleteDataDirectory(node);
  hosts.startAgent(node, ["join", `--token-file=${HOME}/token`]);
  await run.step("repair");
  const hasJoined = (): boolean => [...run.view.nodes.values()].filter(({ role }) => role === "voter").length === NODES.length;
  if (!(await run.waitUntil(() => hasJoined() && run.areNodesUp, RETURN_LIMIT_MS))) run.fail(`stuck: ${node} has not joined`);
}

function listLocalFiles({ view }: Run, node: string): Volume[] {
  const isLasting = ({ state, role, removed }: Volume): boolean =>
    state === "ready" && removed === undefined && ["disk", "standalone", "imported", "snapshot"].includes(role.kind);
  return [...view.volumes.values()].filter((volume) => isLasting(volume) && volumeNodeId(view, volume) === view.nodeIdByName.get(node));
}
