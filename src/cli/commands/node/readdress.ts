/** roost node set --address, and roost node readdress for nodes whose agents are stopped. */
import { CONFIG_RULES } from "../../../model/node/config.ts";
import { asRoostError, invalid, notFound, unavailable } from "../../../base/errors.ts";
import type { RoostCommand } from "../../command.ts";
import { connectToNode } from "../../client/context.ts";
import type { Handlers } from "../../handlers.ts";
import type { Io } from "../../io.ts";
import { printValue } from "../../output/format.ts";
import type { GlobalOptions, Session } from "../../client/session.ts";
import { formatTable } from "../../output/table.ts";

/** The other nodes ask each other first. A node that nobody reaches any more must also find a leader. */
const READDRESS_TIMEOUT_MS = 30_000;

/** The node itself is asked, because only it can listen at the address, and report it. */
export async function readdressNode(session: Session, flags: GlobalOptions, name: string, address: string): Promise<void> {
  const { io, call, client, limits } = session;
  // The state of this node is enough, because it may be the node that nobody reaches any more.
  const { node, read } = await call("NodeService", "GetNode", { node: name, consistency: "CONSISTENCY_STALE" });
  if (node === null) throw notFound("node", name);
  io.dryRun?.()?.skip(`change the address of ${node.name} to ${address}`);
  const isHere = read?.nodeId === node.id;
  const target = isHere ? client : await connectToNode(io, flags, { client, limits }, node);
  try {
    const answer = await target.call("NodeService", "SetNodeAddress", { address }, { ...limits, timeoutMs: READDRESS_TIMEOUT_MS });
    if (answer.node === null) return;
    if (session.isStructured) return await session.print(session.json("Node")(answer.node));
    io.out(`${answer.node.name}: reached at ${answer.node.apiAddress}; it also answers at ${node.apiAddress} until its agent restarts\n`);
  } catch (thrown) {
    const error = asRoostError(thrown);
    if (isHere || error.fault.kind !== "unavailable") throw thrown;
    throw unavailable(
      `${node.name} does not answer at ${node.apiAddress}: ${error.message}`,
      `run the same command on ${node.name} itself; if its agent is stopped: roost node readdress ${node.name}=${address}`,
    );
  } finally {
    if (!isHere) target.close();
  }
}

export function addReaddress(node: RoostCommand, io: Io, handlers: Handlers): void {
  node
    .command("readdress <node=address...>")
    .description(
      "give nodes new addresses while all agents are stopped, for example after a move of the whole network; run the same command on each node",
    )
    .option("--data <dir>", CONFIG_RULES.data.about)
    .addHelpText(
      "after",
      `
Example: three nodes have moved together. On each of them, before \`roost up\`:
  roost node readdress n1=10.9.0.1 n2=10.9.0.2 n3=10.9.0.3
If the agents run, move one node after the other: roost node set n1 --address 10.9.0.1
`,
    )
    .action(async (pairs: string[], options: { data?: string }, command: RoostCommand) => {
      const addresses = new Map<string, string>();
      for (const pair of pairs) {
        const at = pair.indexOf("=");
        if (at < 1 || at === pair.length - 1) throw invalid(pair, "expected NODE=ADDRESS, such as n1=10.9.0.1");
        if (addresses.has(pair.slice(0, at))) throw invalid(pair, "the node is named twice");
        addresses.set(pair.slice(0, at), pair.slice(at + 1));
      }
      const dataDir = options.data ?? io.env["ROOST_DATA"] ?? CONFIG_RULES.data.initial;
      const answer = await handlers.readdress({ dataDir, addresses });
      const format = command.outputFormat();
      if (format === "json" || format === "yaml") return printValue(io, format, answer);
      const rows = answer.nodes.map(({ name, from, to }) => [name, from, to]);
      io.out(
        `${formatTable(["NODE", "WAS AT", "IS AT"], rows)}\nNoted on ${answer.node}. When you have done this on all nodes, start them: roost up\n`,
      );
    });
}
