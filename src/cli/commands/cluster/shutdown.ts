/** roost cluster shutdown, start. */
import { asRoostError, invalid } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/format-list.ts";
import { parseDuration } from "../../../base/units.ts";
import type { ClusterShutdown__Output } from "../../../gen/roost/v1/cluster.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import type { Session } from "../../client/session.ts";

const POLL_MS = 1_000;

export function addPowerCommands(cluster: RoostCommand, io: Io): void {
  cluster
    .command("shutdown")
    .description(
      "switch the whole cluster off: first the VMs, then the agents; when the hosts are on again, the same VMs start by themselves",
    )
    .option("--limit <duration>", "how long guests of the same priority may take before they are ended by force (default 2m)")
    .option(...YES)
    .option("--no-wait", "return at once; the shutdown goes on by itself")
    .addHelpText(
      "after",
      `
VMs with the lowest ha.priority are shut down first and started last. Afterwards power off the hosts in any order.
Once a majority of the voters is on, the cluster waits up to 5 minutes for the other hosts, and starts what ran: roost cluster start does not wait.
`,
    )
    .sessionAction(async (session, options: { limit?: string; yes?: boolean; wait: boolean }) => {
      const limit = options.limit === undefined ? null : parseDuration(options.limit);
      if (limit !== null && !limit.ok) throw invalid("--limit", `expected ${limit.expected}`);
      const { name, nodes, vms } = await session.call("ClusterService", "GetCluster", {});
      const losses = [`cluster ${name}: its VMs (${vms} in all) are shut down, then the agents of its ${nodes} nodes stop`];
      await confirm(io, losses, "Shut down the whole cluster?", options.yes === true);
      const { shutdown } = await session.call("ClusterService", "ShutdownCluster", { limitMs: limit?.value ?? 0, requestId: io.newId() });
      if (!options.wait)
        return io.out("the cluster shuts down; `roost cluster show` says how far it is, `roost cluster start` cancels it\n");
      await waitForShutdown(session, shutdown);
    });
  cluster
    .command("start")
    .description(
      "after `roost cluster shutdown` or a power cut: start the VMs that ran, without waiting for missing nodes; also cancels a shutdown",
    )
    .sessionAction(async (session) => {
      const { shutdown } = await session.call("ClusterService", "StartCluster", { requestId: io.newId() });
      io.out(shutdown === null ? "the cluster is on\n" : `${shutdown.vms} VMs start, the highest priority first\n`);
    });
}

/** One line; empty while the cluster is on. */
export function formatShutdown(shutdown: ClusterShutdown__Output | null): string {
  if (shutdown === null) return "";
  const { phase, vms, running, offlineNodes } = shutdown;
  if (phase === "outage")
    return `all hosts were off: ${vms} VMs wait for the nodes on which they ran${offlineNodes.length === 0 ? "" : ` (not back: ${formatList(offlineNodes)})`}; \`roost cluster start\` starts them elsewhere`;
  if (phase === "stopping")
    return running.length === 0 ? "all VMs are off" : `shutting down: ${running.length} of ${vms} VMs left: ${formatList(running)}`;
  if (phase === "starting") return `starting: ${vms} VMs to go`;
  return `off: ${vms} VMs start when the nodes are on again${offlineNodes.length === 0 ? "" : `; not yet: ${formatList(offlineNodes)}`}`;
}

/** Waits until all is off. Then the agent that answers has gone, too. */
async function waitForShutdown({ io, call }: Session, first: ClusterShutdown__Output | null): Promise<void> {
  let lastPrinted = "";
  for (let shutdown = first; shutdown !== null && !io.signal.aborted;) {
    const text = formatShutdown(shutdown);
    if (shutdown.phase === "off") break;
    if (text !== lastPrinted) io.err(`${text}\n`);
    lastPrinted = text;
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    try {
      ({ shutdown } = await call("ClusterService", "GetCluster", { consistency: "CONSISTENCY_STALE" }));
    } catch (thrown) {
      if (asRoostError(thrown).fault.kind !== "unavailable") throw thrown;
      break;
    }
    if (shutdown === null || shutdown.phase === "starting") return io.out("the shutdown was taken back: its VMs start again\n");
  }
  if (!io.signal.aborted) io.out("all VMs are off, and the agents stop: the hosts can be switched off\n");
}
