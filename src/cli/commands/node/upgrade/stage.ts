/** Stages a release of a new level on every node. The agents keep running the old one. */
import { asRoostError, precondition, unavailable } from "../../../../base/errors.ts";
import { FIRST_STAGING_LEVEL, type Release, STAGING_LABEL } from "../../../../model/upgrade/release.ts";
import { waitUntilSpared } from "../restart-wait.ts";
import { type ClusterUpgrade, fetchUpgrade, sendRelease, type SignedRelease, type Target, upgradeNode, waitForHealthy } from "./targets.ts";

const BY_HAND_HINT = "to stage the release on a host, install the package there, or run the new binary: `./roost upgrade FILE`";

export interface StagingOptions {
  signed: SignedRelease;
  release: Release;
  clusterLevel: number;
  /** The data directory on this host. */
  dataDir: string;
}

/** The only node of a cluster switches at once. */
export async function stageEverywhere(upgrade: ClusterUpgrade, options: StagingOptions): Promise<void> {
  const { session, targets, away } = upgrade;
  const left: Target[] = [];
  for (const target of targets) {
    const last = await fetchUpgrade(target);
    if (last?.phase === "staged" && last.sha256 === options.release.sha256) continue;
    // Such an agent would install the release over the binary that it is running.
    if (last?.phase === "staged" && options.clusterLevel < FIRST_STAGING_LEVEL)
      throw precondition(
        "upgrade-blocked",
        `roost ${last.to} is staged on ${target.node.name}, and only root there can replace it`,
        `${BY_HAND_HINT}, then run \`roost upgrade --all\``,
      );
    await sendRelease(session, target, options.signed);
    left.push(target);
  }
  const phase = targets.length + away.length === 1 ? "done" : "staged";
  const stage = async (target: Target): Promise<void> => {
    try {
      if (options.clusterLevel < FIRST_STAGING_LEVEL) await stageByRestart(upgrade, target, options, phase);
      else await upgradeNode(upgrade, target, options.signed, phase);
    } catch (thrown) {
      const { message, hint } = asRoostError(thrown);
      throw unavailable(
        "upgrade-failed",
        `${target.node.name}: ${message}`,
        [hint ?? [], phase === "done" ? [] : BY_HAND_HINT].flat().join("; "),
      );
    }
    if (phase === "staged") session.io.err(`${target.node.name}: staged ${options.release.text}\n`);
  };
  if (options.clusterLevel >= FIRST_STAGING_LEVEL) await Promise.all(left.map(stage));
  else for (const target of left) await stage(target);
}

/** An agent that cannot stage a release can still be upgraded to it. The label makes the new binary stage itself, and run the old one again. */
async function stageByRestart(
  upgrade: ClusterUpgrade,
  target: Target,
  { signed, dataDir }: StagingOptions,
  phase: "done" | "staged",
): Promise<void> {
  const { session, handlers, lasting, accepted } = upgrade;
  const { id: node } = target.node;
  await waitForHealthy(upgrade);
  // This binary can stage without a restart, but only on its own host.
  const own = await target.client.call("NodeService", "GetNode", { node }, session.limits);
  if (
    phase === "staged" &&
    own.node?.restartCosts.some(({ cause }) => cause === "quorum") === true &&
    (await handlers.findLocalNodeId(dataDir)) === node
  )
    return void (await handlers.upgrade(signed.path, dataDir, () => Promise.resolve()));
  await waitUntilSpared(session, accepted, target.client);
  if (phase === "done") return await upgradeNode(upgrade, target, signed, phase);
  const limits = { timeoutMs: session.limits.timeoutMs };
  await lasting.call("NodeService", "SetNode", { node, setLabels: { [STAGING_LABEL]: "true" } }, limits);
  try {
    await upgradeNode(upgrade, target, signed, phase);
  } finally {
    await lasting.call("NodeService", "SetNode", { node, removeLabels: [STAGING_LABEL] }, limits);
  }
}
