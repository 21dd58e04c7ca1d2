/** Alarms about the replicated state itself. Pure. */
import { formatList } from "../../base/text/words.ts";
import { getDigestVerdict } from "../cluster/digest.ts";
import { checkElectionTiming, checkWatchdogTiming } from "../ha/timing.ts";
import { listExcludedNodes } from "../node/node.ts";
import { listOutdatedNodes } from "../upgrade/switch.ts";
import type { Problem } from "./alert.ts";
import type { View } from "../view.ts";

/** Problems with the cluster state as a whole. Their subject is their title. */
export function listAlarms(view: View, leftOut: number | null): Problem[] {
  const alarms: Problem[] = [];
  const add = (subject: string, what: string, todo: string): void =>
    void alarms.push({ code: "alarm", severity: "error", where: "cluster", subject, what, do: todo });
  const name = (id: string): string => view.nodes.get(id)?.name ?? id;
  if (leftOut !== null)
    add(
      "This node is not part of the recovered cluster",
      `it was left out of the recovery (generation ${leftOut})`,
      "run `roost cluster rejoin` on it",
    );
  const unknown = listExcludedNodes(view).map((node) => node.name);
  if (unknown.length > 0)
    add(
      "VM placement is suspended",
      `the cluster does not know which VMs are running on ${formatList(unknown)}`,
      "for each of these nodes, either rejoin it to the cluster or use `roost node fence` to confirm that it is powered off",
    );
  for (const node of listOutdatedNodes(view).filter(({ state }) => state === "unreachable" || state === "fenced"))
    add(
      `Node ${node.name} has missed an upgrade`,
      `it last ran roost ${node.info?.version}, which cannot take part in this cluster any more`,
      `start it; unless it catches up by itself, copy this release to it and run the new binary there: \`./roost upgrade FILE\``,
    );
  const compared = getDigestVerdict(view);
  for (const { nodeId, table, otherId } of compared?.differing ?? [])
    add(
      `Table ${table} has diverged on ${name(nodeId)}`,
      `it differs from the copy on ${name(otherId)} at revision ${compared?.asked.revision ?? 0}`,
      `remove ${name(nodeId)} from the cluster, then add it back with \`roost join\``,
    );
  const elections = view.cluster === null ? null : checkElectionTiming(view, view.cluster.settings);
  if (elections !== null) add("Leader elections are too slow for HA", elections.reason, elections.todo);
  const watchdogs = view.cluster === null ? null : checkWatchdogTiming(view, view.cluster.settings);
  if (watchdogs !== null) add("A watchdog timeout is too long for HA", watchdogs.reason, watchdogs.todo);
  return alarms;
}
