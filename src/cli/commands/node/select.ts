/** Looks up the nodes that a command acts on: by name, by label (`-l`), or all of them (`--all`). */
import { invalid } from "../../../base/errors.ts";
import { parseKeyValue } from "../../../base/text/option-values.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import { getObject, listObjects } from "../../client/objects.ts";
import { findAll, forEachRow, type Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit, printError } from "../../exit.ts";
import type { Selection } from "../vm/select.ts";
import { formatNodeState } from "../../../model/node/node.ts";
import { type ActionCall, callAction } from "../../actions.ts";

export const NODE_SELECTOR = ["-l, --selector <key=value...>", "Select the nodes that have all these labels"] as const;

/** Adds a command that takes node names, `-l` or `--all`. */
export function addNodeBatchCommand(node: RoostCommand, verb: string): RoostCommand {
  return node
    .command(`${verb} [node...]`)
    .option(...NODE_SELECTOR)
    .option("--all", "Select all nodes");
}

/** Includes removed nodes. */
export async function listNodes(session: Session, selector: readonly string[] = []): Promise<Node__Output[]> {
  const wanted = selector.map((label) => parseKeyValue("--selector", label));
  const nodes = await listObjects(session, "node");
  return nodes.filter(({ labels }) => wanted.every(([key, value]) => labels[key] === value));
}

/**
 * Resolves the whole selection before anything is changed, so that a typo has no effect.
 * @param applies with `-l` or `--all`, other nodes are skipped
 */
export async function selectNodes(
  session: Session,
  names: string[],
  { selector = [], all = false }: Selection,
  applies: (node: Node__Output) => boolean = () => true,
): Promise<Node__Output[]> {
  const ways = [names.length > 0, selector.length > 0, all].filter(Boolean).length;
  if (ways === 0) throw invalid("", "no nodes were specified", "name the nodes, or select them with `-l KEY=VALUE` or `--all`");
  if (ways > 1) throw invalid("", "node names, `-l` and `--all` cannot be combined", "`-l` selects nodes; to set labels, use `--label`");
  if (names.length > 0) return await findAll(session.io, names, { what: "node", find: (name) => getObject(session, "node", name) });
  const nodes = (await listNodes(session, selector)).filter(({ state }) => state !== "removed");
  if (nodes.length > 0) return nodes.filter(applies);
  printError(session.io, invalid("", `no nodes match ${selector.join(" ")}`));
  throw new Exit(EXIT.notFound);
}

export async function runNodeAction(session: Session, call: ActionCall<"node">): Promise<void> {
  const nodes = await selectNodes(session, call.names, call.options, call.action.selection?.where);
  await changeNodes(session, nodes, async (id) => (await callAction(session, call, id)) as { node: Node__Output | null });
}

/** Applies `change` to each node and prints the new states. */
export async function changeNodes(
  session: Session,
  nodes: readonly Node__Output[],
  change: (id: string) => Promise<{ node: Node__Output | null }>,
  describe: (node: Node__Output) => string = ({ state }) => formatNodeState(state),
): Promise<void> {
  const changed: Node__Output[] = [];
  await forEachRow(session.io, nodes, async ({ id }) => {
    const { node } = await change(id);
    if (node === null) return;
    changed.push(node);
    if (!session.isStructured) session.io.out(`${node.name}: ${describe(node)}\n`);
  });
  if (session.isStructured) await session.print(changed.map(session.json("Node")));
  else if (nodes.length === 0) session.io.out("No nodes need to change.\n");
}
