/** `roost upgrade` with a release of an earlier level. That works only on a voter that has switched, while the others have returned. */
import { precondition, type RoostError } from "../../../base/errors.ts";
import { ignore } from "../../../base/failures.ts";
import { createClient } from "../../../base/rpc/client.ts";
import { readIdentity } from "../../../cluster/joining/identity.ts";
import type { NodeConfig } from "../../../model/node/config.ts";
import { restartAgent } from "../../startup/detached.ts";
import { CALL_TIMEOUT_MS, killAgent, replaceBinary, waitForUpgradedAgent } from "../host.ts";
import type { ProgramFile } from "../program-file.ts";
import type { UpgradeJob } from "../progress.ts";
import { hasPreviousLevel, restorePreviousLevel } from "./data.ts";
import { readAttempt } from "./records.ts";

/**
 * This node may have voted at the new level. So it returns only if that level can never have a quorum: a leader of the old level has committed
 * an entry after the switch, which binds a quorum of the voters to it.
 */
export async function requireUndoable(next: ProgramFile, { data }: NodeConfig): Promise<void> {
  const attempt = await readAttempt(data);
  if (!hasPreviousLevel(data) || attempt?.baseTerm === undefined) throw downgradeError(next);
  const { tls, nodeId } = (await readIdentity(data))!.identity;
  for (const { id, apiAddress, isVoter } of attempt.plan.nodes) {
    if (!isVoter || id === nodeId) continue;
    using client = createClient({ endpoints: [apiAddress], tls, serverName: id });
    const request = { consistency: "CONSISTENCY_LINEARIZABLE" } as const;
    const cluster = await client.call("ClusterService", "GetCluster", request, { timeoutMs: CALL_TIMEOUT_MS }).catch(ignore("RoostError"));
    if (cluster?.level === next.level && cluster.term >= attempt.baseTerm) return;
  }
  throw precondition(
    "upgrade-blocked",
    `this node has switched to a newer feature level, and the other voters have no quorum with roost ${next.text}`,
    "nothing was changed; start the other voters, and see `roost status` there",
  );
}

export async function undoSwitch(next: ProgramFile, job: UpgradeJob): Promise<void> {
  const { config, program } = job;
  await killAgent(config);
  await restorePreviousLevel(config.data);
  await replaceBinary(next.program, program);
  await restartAgent(program, config);
  await waitForUpgradedAgent(job);
}

function downgradeError({ text, level }: ProgramFile): RoostError {
  return precondition(
    "upgrade-incompatible",
    `roost ${text} is not compatible: it has feature level ${level}, and the cluster has switched to a higher one`,
    "use a newer version; nodes can no longer be downgraded to this one",
  );
}
