/** `roost upgrade --all` with a release of the cluster's level: one node at a time. */
import { asRoostError, type RoostError, unavailable } from "../../../../base/errors.ts";
import { formatList } from "../../../../base/text/words.ts";
import type { Upgrade__Output } from "../../../../gen/roost/v1/node.ts";
import { waitUntilSpared } from "../restart-wait.ts";
import {
  type ClusterUpgrade,
  requireCanStartVms,
  sendRelease,
  type SignedRelease,
  type Target,
  upgradeNode,
  type UpgradeResult,
  waitForHealthy,
} from "./targets.ts";

export async function upgradeOneByOne(upgrade: ClusterUpgrade, release: SignedRelease): Promise<UpgradeResult[]> {
  const { session, targets, accepted } = upgrade;
  // Change nothing until every node has received and accepted the file.
  const plans = new Map<Target, Upgrade__Output>();
  for (const target of targets) plans.set(target, await sendRelease(session, target, release));
  const left = targets.filter((target) => plans.get(target)?.phase !== "same");
  // A node that could not start VMs with the old version says nothing about the new one.
  const upgraded = left.length === 0 ? [] : targets.filter((target) => !left.includes(target));
  for (const [i, target] of left.entries()) {
    await waitForHealthy(upgrade);
    await requireCanStartVms(upgrade, upgraded);
    await waitUntilSpared(session, accepted, target.client);
    await upgradeNode(upgrade, target, release, "done").catch((thrown: unknown) => {
      throw abortedError(
        thrown,
        target.node.name,
        left.slice(i).map(({ node }) => node.name),
      );
    });
    session.io.err(`${target.node.name}: ${plans.get(target)?.from} → ${plans.get(target)?.to}\n`);
    if (target.node.state !== "not-ready") upgraded.push(target);
  }
  await requireCanStartVms(upgrade, upgraded);
  return [...plans].map(([{ node }, { from, to, phase }]) => ({ node: node.name, from, to, result: phase === "same" ? "same" : "done" }));
}

/** @param left The nodes that have not been upgraded. */
function abortedError(thrown: unknown, name: string, left: readonly string[]): RoostError {
  const { message, hint = "" } = asRoostError(thrown);
  return unavailable(
    "upgrade-failed",
    `the upgrade stopped at ${name}: ${message}`,
    `${hint === "" ? "" : `${hint}; `}not upgraded: ${formatList(left)}. Run the same command to resume, or roll back by running \`roost upgrade OLD-FILE\` on each upgraded host`,
  );
}
