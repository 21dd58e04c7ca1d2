/** The audit log: the cluster's changes, and the notes of all nodes that answer (USR-3). */
import { asRoostError, invalid } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import type { AuditEntry as EntryMessage } from "../../gen/roost/v1/audit.ts";
import type { AuditEntry } from "../../model/access/audit.ts";
import type { Node } from "../../model/node.ts";
import { needsVoter } from "../../state/rights.ts";
import { type CallContext, nodeCaller, timeLeftMs } from "../context.ts";
import { withNames } from "../convert.ts";

const MOST = 1_000;
const NODE_LIMIT_MS = 5_000;

interface Wanted {
  user: string;
  sinceMs: number;
  limit: number;
}

/** What a user did, with his tokens too, and who tried to log in as him. */
function isWanted({ actor, action, subject, atMs }: AuditEntry, { user, sinceMs }: Wanted): boolean {
  if (atMs < sinceMs) return false;
  return user === "" || actor === `user:${user}` || actor.startsWith(`user:${user}/`) || (action === "Login" && subject === user);
}

function newest(entries: EntryMessage[], { limit }: Wanted): EntryMessage[] {
  return entries
    .toSorted((a, b) => (a.atMs ?? 0) - (b.atMs ?? 0) || (a.revision ?? 0) - (b.revision ?? 0))
    .slice(-(limit === 0 ? MOST : limit));
}

function checked({ user, sinceMs, limit }: Wanted): Wanted {
  if (limit < 0 || limit > MOST) throw invalid("limit", `expected at most ${MOST}`);
  return { user, sinceMs, limit };
}

async function notesOf(context: CallContext, wanted: Wanted): Promise<EntryMessage[]> {
  const own = (await context.notes.read()).filter((entry) => isWanted(entry, wanted));
  const node = context.store.view().nodes.get(context.nodeId)?.name ?? context.nodeId;
  return newest(
    own.map(({ done, refused, ...entry }) => ({ ...entry, result: done, error: refused, node })),
    wanted,
  );
}

async function askOther(context: CallContext, node: Node, wanted: Wanted): Promise<EntryMessage[]> {
  const limits = { timeoutMs: Math.min(NODE_LIMIT_MS, timeLeftMs(context)), signal: context.signal };
  return (await nodeCaller(context.hooks, node)("AuditService", "GetAuditNotes", wanted, limits)).entries;
}

export const auditLogMethods: Pick<ServiceMethods<"AuditService", CallContext>, "ListAuditEntries" | "GetAuditNotes"> = {
  async ListAuditEntries(request, context) {
    const wanted = checked(request);
    // A stale read: what happened must be found out without a quorum, too.
    const view = context.store.view();
    if (view.nodes.get(context.nodeId)?.role !== "voter")
      throw needsVoter(view, context.nodeId, "the other nodes do not tell it what they have noted");
    const changes = [...view.audit.values()].filter((entry) => isWanted(entry, wanted));
    const entries: EntryMessage[] = changes.map(({ done, refused, ...entry }) => ({
      ...entry,
      actor: withNames(view, entry.actor),
      result: withNames(view, done),
      error: refused,
    }));
    const silent: { node: string; reason: string }[] = [];
    const nodes = [...view.nodes.values()].filter(({ state }) => state !== "removed" && state !== "joining");
    await Promise.all(
      nodes.map(async (node) => {
        try {
          entries.push(...(await (node.id === context.nodeId ? notesOf(context, wanted) : askOther(context, node, wanted))));
        } catch (thrown) {
          silent.push({ node: node.name, reason: asRoostError(thrown).message });
        }
      }),
    );
    return { entries: newest(entries, wanted), unreachableNodes: silent.toSorted((a, b) => (a.node < b.node ? -1 : 1)) };
  },

  async GetAuditNotes(request, context) {
    return { entries: await notesOf(context, checked(request)) };
  },
};
