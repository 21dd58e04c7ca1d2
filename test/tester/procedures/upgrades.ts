/** docs/how-to/upgrade.md. Whatever a procedure does, the simulated hosts report a forged binary that runs. */
import { EXIT } from "../../../src/cli/exit.ts";
import type { Run } from "../run.ts";
import { type Hosts, NODES } from "../testbed.ts";
import { expectGuestsUndisturbed, expectVmsBack, type Procedure, requireRefusal, RETURN_LIMIT_MS } from "./support.ts";

/** Longer than a node takes to give up on an upgrade and roll it back. */
export const UPGRADE_LIMIT_MS = 5 * 60_000;

export const UPGRADE_PROCEDURES = {
  "rolling-upgrade": upgradeAll,

  /** The agent stops, but the upgrade never gets its response. */
  async "unanswered-upgrade"(run, hosts, node) {
    await run.step("fail-call api.StopAgent 1 lost");
    await upgradeAll(run, hosts, node);
    await run.step("repair");
  },

  /** One node is upgraded, and goes back to the binary that it has kept. */
  async "undo-upgrade"(run, hosts, node) {
    const checkGuests = expectGuestsUndisturbed(run, "an upgrade that was undone");
    const versions = NODES.map((name) => hosts.readVersion(name));
    await run.require(`upgrade ${hosts.publishRelease(chooseVersion(run), "good")}`, node);
    await run.require("upgrade /var/lib/roost/upgrade/before", node);
    requireVersions(run, hosts, versions);
    checkGuests();
  },

  /** `parallel-upgrade NODE...`: the hosts upgrade at once, and then roll back at once. Those that quorum cannot spare refuse, and succeed later. */
  async "parallel-upgrade"(run, hosts, ...nodes) {
    const checkGuests = expectGuestsUndisturbed(run, "parallel upgrades");
    const versions = NODES.map((name) => hosts.readVersion(name));
    const lacksQuorum = (): boolean => [...run.view.nodes.values()].filter(({ parkedMs }) => parkedMs > 0).length > 1;
    for (const file of [hosts.publishRelease(chooseVersion(run), "good"), "/var/lib/roost/upgrade/before"]) {
      const before = nodes.map((name) => hosts.readVersion(name));
      for (const name of nodes) await run.step(`root@${name}$ roost upgrade ${file} &`);
      await run.testbed.runUntil(() => run.isIdle || lacksQuorum(), UPGRADE_LIMIT_MS);
      if (lacksQuorum()) return run.fail("disturbed: upgrades have stopped two voters at once");
      for (const [i, name] of nodes.entries()) if (hosts.readVersion(name) === before[i]) await run.require(`upgrade ${file}`, name);
    }
    requireVersions(run, hosts, versions);
    checkGuests();
  },

  /** `bad-upgrade NODE broken|forged`: the upgrade fails, every node keeps its version, and the VMs keep running. */
  async "bad-upgrade"(run, hosts, node, kind) {
    const checkGuests = expectGuestsUndisturbed(run, "a failed upgrade");
    const versions = NODES.map((name) => hosts.readVersion(name));
    await requireRefusal(run, `upgrade ${hosts.publishRelease(chooseVersion(run), kind === "forged" ? "forged" : "broken")} --all`, node);
    await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS);
    requireVersions(run, hosts, versions);
    checkGuests();
  },

  /** `disturb-upgrade NODE MS FAULT...`: a fault hits that long after the start. After the repair, the same command completes the upgrade. */
  async "disturb-upgrade"(run, hosts, node, delayMs, ...fault) {
    const areBack = expectVmsBack(run);
    const version = chooseVersion(run);
    const command = `upgrade ${hosts.publishRelease(version, "good")} --all`;
    await run.step(`root@${node}$ roost ${command} &`);
    await run.step(`wait ${delayMs}`);
    await run.step(fault.join(" "));
    await run.step("wait 10000");
    await run.step("repair");
    await run.waitUntil(() => run.isIdle && !NODES.some((name) => hosts.isUpgrading(name)), UPGRADE_LIMIT_MS);
    await areBack();
    const { code, err } = await run.roost(command, node);
    if (code !== EXIT.ok) return run.fail(`stuck: the upgrade cannot be resumed: ${err}`);
    requireVersions(
      run,
      hosts,
      NODES.map(() => version),
    );
  },
} satisfies Record<string, Procedure>;

/** Every node gets the new version, and the VMs keep running. */
async function upgradeAll(run: Run, hosts: Hosts, node: string): Promise<void> {
  const checkGuests = expectGuestsUndisturbed(run, "an upgrade");
  const version = chooseVersion(run);
  await run.require(`upgrade ${hosts.publishRelease(version, "good")} --all`, node);
  requireVersions(
    run,
    hosts,
    NODES.map(() => version),
  );
  checkGuests();
}

/** Higher than any earlier one, even after a state restore. */
export function chooseVersion(run: Run): string {
  return `1.${Math.floor(run.testbed.nowMs)}.0`;
}

function requireVersions(run: Run, hosts: Hosts, expected: readonly (string | undefined)[]): void {
  for (const [i, name] of NODES.entries())
    if (hosts.readVersion(name) !== expected[i])
      run.fail(`upgrade: ${name} runs ${hosts.readVersion(name) ?? "no agent"} instead of ${expected[i]}`);
}
