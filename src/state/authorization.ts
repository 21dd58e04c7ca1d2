/**
 * What a node may propose (docs/design/state.md). Voters are the control plane. Other nodes can only report on themselves, so a
 * stolen key can falsify that node's status and nothing else.
 */
import { denied, invalid, type RoostError, wrongNode } from "../base/errors.ts";
import { formatList } from "../base/text/words.ts";
import { type Node, nodeRemovedError } from "../model/node/node.ts";
import { listNodes } from "../model/node/choose.ts";
import type { View } from "../model/view.ts";
import { formatText } from "../model/messages/format.ts";
import { COMMANDS, type CommandType, type Envelope } from "./commands.ts";
import { parseUserActor } from "../model/access/user.ts";

/** Each of these names its node, and its applier rejects it from any other. */
const NODE_REPORTS: ReadonlySet<CommandType> = new Set<CommandType>([
  "node.hello",
  "node.info",
  "node.links",
  "node.park",
  "node.pause",
  "node.pause-accepted",
  "node.unpause",
  "node.survey",
  "recovery.report",
  "recovery.rival",
  "node.reboot-report",
  // With a join token's secret.
  "node.readmit",
  "vm.report",
  "vm.devices",
  "vm.unplugs",
  "vm.rescue-disk",
  "volume.measure",
  "volume.overlay",
  "guest.addresses",
  "guest.lease",
  "guest.quiesce-own",
  "guest.quiesced",
  "guest.unquiesced",
  "member.report",
  "task.begin",
  "task.progress",
  "task.answer",
  "backup.index",
  "backup.report-damage",
  "backup-store.report-failure",
  "replica.report",
  "replica.promote",
  "replica.merged",
  "edge.report",
  "edge.release",
  "fence.report",
  "digest.report",
]);

/** True for an agent's reports of what it observed or did. */
export function isNodeReport(type: CommandType): boolean {
  return NODE_REPORTS.has(type);
}

const MAX_ID_LENGTH = 256;
/** The start of the year 9999. */
const MAX_TIMESTAMP_MS = 253_370_764_800_000;

/** Every node caches tens of thousands of outcomes by request id, and errors quote the command's ids. */
function hasLongId(value: unknown, field = ""): boolean {
  if (typeof value === "string") return value.length > MAX_ID_LENGTH && /^(?:id|run|job)$|Id$/.test(field);
  return (
    typeof value === "object" &&
    value !== null &&
    !(value instanceof Uint8Array) &&
    Object.entries(value).some(([name, one]) => hasLongId(one, name))
  );
}

/** Why the node may not propose this command; null if it may. */
export function authorizeProposal(view: View, { origin, actor, requestId, atMs, command }: Envelope): RoostError | null {
  const node = view.nodes.get(origin);
  // Its peers may notice a moment later than its row that the node was removed.
  if (node?.state === "removed") return nodeRemovedError(node.name, formatText(node.stateWhy));
  if (node?.role === "voter" || view.cluster === null) return null;
  // Applied offline, in disaster recovery. No peer accepts it from another (src/cluster/consensus/authorize-sender.ts).
  if (command.type === "cluster.recover") return null;
  if (NODE_REPORTS.has(command.type) && actor === `node:${origin}` && requestId.startsWith("#")) {
    if (hasLongId({ requestId, command })) return invalid("command", `IDs can be at most ${MAX_ID_LENGTH} characters long`);
    // The time goes into rows and events, and every client formats it as a date.
    if (!(atMs >= 0 && atMs <= MAX_TIMESTAMP_MS)) return invalid("command", "expected a time between the years 1970 and 9999");
    return null;
  }
  return voterRequiredError(view, origin, "it can only report its own status");
}

/** Otherwise a request that overlaps with a revocation could undo it. The API then checks the caller again, and repeats the command. */
export function checkActorUnchanged({ users, userIdByName }: View, { actor, authorizedAt }: Envelope): RoostError | null {
  if (authorizedAt === undefined) return null;
  const user = users.get(userIdByName.get(parseUserActor(actor)?.name ?? "") ?? "");
  if (user === undefined || user.revision <= authorizedAt) return null;
  return denied("authorization-outdated", `user ${user.name} was changed while this request was in progress`, "retry the request");
}

/**
 * The error from a non-voter. A client that knows other nodes retries there.
 * @param why what a non-voter is limited to
 */
export function voterRequiredError(view: View, nodeId: string, why: string): RoostError {
  const names = formatList(listVoters(view).map(({ name, apiAddress }) => `${name} (${apiAddress})`));
  return wrongNode(
    "voter-required",
    `node ${view.nodes.get(nodeId)?.name ?? nodeId} is not a voter: ${why}`,
    `log in with \`roost login\` to send requests to ${names}, or run \`roost context create --out FILE\` on a voter and pass \`--context FILE\` on this node`,
  );
}

function listVoters(view: View): Node[] {
  return listNodes(view.nodes.values(), { state: "responsive", role: "voter" });
}

/**
 * Reports say what has happened already, and the leader carries out earlier requests, so refusing those would not help. Fences keep a VM from
 * running twice. The data that a recovery finds exists, whatever the quotas say. A rename changes nothing but names.
 */
export function isRefusable(type: CommandType): boolean {
  return (
    !isNodeReport(type) &&
    !COMMANDS[type].byLeader &&
    !["node.fence", "fence.begin", "cluster.recover", "recovery.finish", "object.rename"].includes(type)
  );
}
