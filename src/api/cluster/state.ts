/** Operations on the whole replicated state: comparing the nodes' copies, backing it up, and inspecting the Raft log. */
import { VERSION } from "../../base/version.ts";
import { encodeStateBackup } from "../../cluster/persistence/state-backup.ts";
import { conflict, unavailable } from "../../base/errors.ts";
import { type DigestVerdict, getDigestVerdict } from "../../model/cluster/digest.ts";
import { isResponsive } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import { type ApiHandlers, propose, readState, timeLeftMs } from "../context.ts";
import { waitForChange } from "../watch.ts";

/** Time reserved for sending the response. */
const REPLY_MARGIN_MS = 200;

/** A node reports lost quorum after this long without a leader. It exceeds the longest election. */
export const QUORUM_TIMEOUT_MS = 3_000;

export const stateMethods: ApiHandlers<"ClusterService", "VerifyCluster" | "DownloadStateBackup" | "InspectRaftLog"> = {
  async VerifyCluster(request, context) {
    const untilMs = context.nowMs() + timeLeftMs(context) - REPLY_MARGIN_MS;
    const { index = 0 } = await propose(context, { type: "digest.ask", why: "verify" }, request.requestId);
    const found = await waitForChange(context.store, { untilMs, nowMs: context.nowMs, signal: context.signal }, (view) => {
      const now = getDigestVerdict(view);
      if (now === null || now.asked.revision !== index) return null;
      // Waiting for a node that is known to be unreachable would use up the call's time.
      return now.missing.some((id) => isResponsive(view.nodes.get(id)!)) ? null : now;
    });
    const view = context.store.view();
    const last = found ?? getDigestVerdict(view);
    if (last === null || last.asked.revision !== index)
      throw conflict("comparison-in-progress", "another state comparison was started at the same time", "try again");
    return toVerifyResponse(view, last);
  },

  async *DownloadStateBackup(request, context) {
    await readState(context, request.consistency);
    const view = context.store.view();
    const tables = context.subsystems.consensus.snapshotTables();
    const { cluster } = view;
    if (cluster === null) throw unavailable("state-not-loaded", "this node has not loaded the cluster state yet", "try again in a moment");
    const head = {
      clusterId: cluster.id,
      name: cluster.name,
      generation: cluster.generation,
      level: PROGRAM_LEVEL,
      index: view.index,
      term: view.term,
      createdAtMs: context.nowMs(),
      version: VERSION,
    };
    for (const data of encodeStateBackup(head, tables)) {
      if (context.signal.aborted) return;
      yield { data };
    }
  },

  async InspectRaftLog(_request, context) {
    const view = context.store.view();
    const { lastIndex, lastTerm } = await context.subsystems.consensus.lastEntry();
    const { leading, leaderNodeId, silentMs } = context.store.leadership();
    return {
      nodeId: context.nodeId,
      clusterId: view.cluster?.id ?? "",
      generation: view.cluster?.generation ?? 0,
      lastTerm,
      lastIndex,
      appliedIndex: view.index,
      // A follower remembers the last leader that it heard of, even after that leader has failed.
      hasQuorum: leading || (leaderNodeId !== null && silentMs < QUORUM_TIMEOUT_MS),
    };
  },
};

function toVerifyResponse(view: View, { asked, tables, agreeing, differing, missing }: DigestVerdict) {
  const name = (id: string): string => view.nodes.get(id)?.name ?? id;
  const nodes = [
    ...agreeing.map((id) => ({ node: name(id), result: "same" as const, differences: [] })),
    ...[...new Set(differing.map(({ nodeId }) => nodeId))].map((id) => ({
      node: name(id),
      result: "differs" as const,
      differences: differing.filter(({ nodeId }) => nodeId === id).map(({ table, first }) => ({ table, keyPrefix: first })),
    })),
    ...missing.map((id) => ({ node: name(id), result: "missing" as const, differences: [] })),
  ];
  return {
    revision: asked.revision,
    tables: tables.map(({ table, rows, hash }) => ({ table, rows, hash })),
    nodes: nodes.toSorted((a, b) => (a.node < b.node ? -1 : 1)),
  };
}
