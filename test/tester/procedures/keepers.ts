/** After an upgrade, every node replaces its keeper while its guests keep running (docs/design/never-twice.md, rule 34). */
import type { Run } from "../run.ts";
import { type Hosts, NODES } from "../testbed.ts";
import { expectGuestsUndisturbed, type Procedure, RETURN_LIMIT_MS } from "./support.ts";

export const KEEPER_PROCEDURES = {
  /** As after a switch to a new level, all agents start at once and find an old keeper. */
  async "outdate-keepers"(run, hosts) {
    for (const name of NODES) hosts.outdateKeeper(name);
    for (const name of NODES) await run.step(`kill-agent ${name}`);
    await requireCurrentKeepers(run, hosts);
  },

  /** `disturb-keeper NODE STAGE agent|keeper|keeper-successor`: that process is killed when the node's replacement reaches the stage. */
  async "disturb-keeper"(run, hosts, node, stage, victim) {
    const checkGuests = expectGuestsUndisturbed(run, "the replacement of a keeper");
    const cancel = hosts.planKeeperKill(node, stage, victim);
    const file = hosts.publishRelease(`1.${Math.floor(run.testbed.nowMs)}.0`, "good");
    // An agent that is killed may make its upgrade roll back.
    await run.roost(`upgrade ${file} --all`, node);
    await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS);
    await requireCurrentKeepers(run, hosts);
    cancel();
    checkGuests();
  },
} satisfies Record<string, Procedure>;

/** Checks that each keeper becomes the version of its agent, and that no guest notices. */
export async function requireCurrentKeepers(run: Run, hosts: Hosts): Promise<void> {
  const isOld = (name: string): boolean =>
    hosts.readKeeperVersion(name) !== (hosts.readVersion(name) ?? "no agent") ||
    run.view.nodes.get(run.view.nodeIdByName.get(name)!)?.info?.oldKeeper !== undefined;
  const checkGuests = expectGuestsUndisturbed(run, "the replacement of a keeper");
  if (!(await run.waitUntil(() => !NODES.some(isOld), RETURN_LIMIT_MS)))
    run.fail(`stuck: ${NODES.filter(isOld).join()} keeps its old keeper`);
  checkGuests();
}
