/** The timeline of changes, events, tasks and alerts, and of the audit log. */
import { setImmediate } from "node:timers/promises";
import { invalid } from "../../base/errors.ts";
import { parseChoice } from "../../base/text/option-values.ts";
import { containsWords, formatList } from "../../base/text/words.ts";
import type { ActivityEntry__Output as Entry, ListActivityRequest__Output as Request } from "../../gen/roost/v1/activity.ts";
import { formatTaskTitle } from "../../model/task/title.ts";
import type { Task } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import { countActivity, hasFailed, isChange, readActivity } from "../../controllers/alert/activity.ts";
import { eventKey } from "../../state/events.ts";
import type { Event } from "../../state/outcome.ts";
import { listAuditEntries } from "../access/audit-log.ts";
import { authorize } from "../auth/authorize.ts";
import { unfiltered, visibleVdcs } from "../auth/vdc-scope.ts";
import { type ApiHandlers, type CallContext, serveRead } from "../context.ts";
import { resolveNodeNames } from "../messages/convert.ts";
import { toEvent } from "../messages/events.ts";
import { AUDIT_LIMITS } from "../../model/access/audit.ts";
import { nodeName } from "../../model/node/name.ts";
import { asState } from "../../state/state.ts";
import { findCurrentName, findObjectFilter } from "./activity-objects.ts";

const PAGE_SIZE = { initial: 100, max: 500 };

/** Entries are worded on demand, because most pages need few of them. IDs sort by time, and serve as page tokens. */
interface Timeline {
  rows: { id: string; objectId?: string; describe: () => Omit<Entry, "id"> }[];
  gaps: string[];
}

const toId = (...numbers: number[]): string => numbers.map(eventKey).join("-");

export const activityService: ApiHandlers<"ActivityService"> = {
  ListActivity: serveRead(async (view, request, context) => {
    const { type, search, problems, pageToken } = request;
    const pageSize = request.pageSize || PAGE_SIZE.initial;
    parseChoice("type", type, ["change", "event", "task", "alert", "audit"]);
    if (pageSize < 0 || pageSize > PAGE_SIZE.max) throw invalid("page_size", `expected 0 to ${PAGE_SIZE.max}`);
    if (!/^(\d{16}-[\d-]+)?$/.test(pageToken)) throw invalid("page_token", "expected the next_page_token from a previous response");
    if (type === "audit" && request.object !== "") throw invalid("object", "cannot be combined with the type audit");
    const { rows, gaps } =
      type === "audit" ? await readAuditLog(view, { ...request, pageSize }, context) : readTimeline(view, request, context);
    const entries: Entry[] = [];
    const older = rows.filter(({ id }) => pageToken === "" || id < pageToken).sort((a, b) => (a.id < b.id ? 1 : -1));
    for (const [i, { id, objectId = "", describe }] of older.entries()) {
      // A search for something rare words the whole history, and must not hold up the agent.
      if (i % 1_000 === 999) await setImmediate();
      context.signal.throwIfAborted();
      const entry = { id, ...describe() };
      if ((type !== "" && entry.type !== type) || (problems && entry.severity === "info")) continue;
      if (search !== "" && !containsWords([entry.kind, entry.title, entry.detail, entry.actor, findCurrentName(view, objectId)], search))
        continue;
      if (entries.length === pageSize) return { entries, gaps, nextPageToken: entries.at(-1)!.id };
      entries.push(entry);
    }
    return { entries, gaps };
  }),

  GetActivitySummary: serveRead((view, range, { identity }) => {
    const activity = readActivity(asState(unfiltered(view)), range, visibleVdcs(identity));
    return { counts: countActivity(activity), gaps: activity.gaps };
  }),
};

function readTimeline(view: View, request: Request, { identity }: CallContext): Timeline {
  const { events, tasks, gaps } = readActivity(asState(unfiltered(view)), request, visibleVdcs(identity));
  const object = request.object === "" ? null : findObjectFilter(view, request.object);
  const rows = [
    ...events
      .filter((event) => object?.matches(event) !== false)
      .map((event) => ({
        id: toId(event.atMs, event.revision, event.position),
        objectId: event.objectId ?? event.subjectId,
        describe: () => describeEvent(view, event),
      })),
    ...tasks
      .filter((task) => object === null || task.object.id === object.id)
      .map((task) => ({
        id: toId(task.endedAtMs!, task.endedRevision!, 0, task.number),
        objectId: task.object.id,
        describe: () => describeTask(view, task),
      })),
  ];
  return { rows, gaps };
}

function describeEvent(view: View, event: Event): Omit<Entry, "id"> {
  const { atMs, kind, severity, title, reason, actor, subjectId } = toEvent(view, event);
  const type = kind.startsWith("alert.") ? "alert" : isChange(event) ? "change" : "event";
  return { atMs, type, kind, severity, title, detail: reason, actor, subjectId };
}

function describeTask(view: View, task: Task): Omit<Entry, "id"> {
  const { id, action, state, object, targetNodeId, error } = task;
  return {
    atMs: task.endedAtMs!,
    type: "task",
    kind: `task.${action}`,
    severity: hasFailed(task) ? "error" : "info",
    title: formatTaskTitle({ action, state, objectName: object.name, targetNode: nodeName(view, targetNodeId) }),
    detail: error === null || state === "done" ? "" : resolveNodeNames(view, error.message),
    actor: resolveNodeNames(view, task.actor),
    subjectId: id,
  };
}

async function readAuditLog(
  view: View,
  { sinceMs, untilMs, search, problems, pageToken, pageSize }: Request,
  context: CallContext,
): Promise<Timeline> {
  authorize(context.identity, "/roost.v1.AuditService/ListAuditEntries", asState(view));
  const range = { sinceMs, untilMs: pageToken === "" ? untilMs : Number.parseInt(pageToken, 10) + 1 };
  const filter = { ...range, user: "", limit: 0, search: problems ? `rejected: ${search}` : search };
  const { entries, unreachableNodes } = await listAuditEntries(filter, context, pageSize);
  // Entries have no IDs, so those of one millisecond are numbered.
  const rows = [...Map.groupBy(entries, ({ atMs }) => atMs).values()].flatMap((group) =>
    group.map(({ atMs, actor, from, action, subject, result, error, node }, i) => {
      const origin = node === "" ? from : `${from}, reported by ${node}`;
      const texts = { title: `${action} ${subject}`, detail: `${error === "" ? result : `rejected: ${error}`} (from ${origin})` };
      const entry = { atMs, type: "audit", kind: action, severity: error === "" ? "info" : "error", actor, subjectId: "" } as const;
      return { id: toId(atMs, i), describe: () => ({ ...entry, ...texts }) };
    }),
  );
  const silent = formatList(unreachableNodes.map(({ node }) => node));
  const [first] = unreachableNodes;
  const gaps = first === undefined ? [] : [`Logins and denied requests on ${silent} are missing (${first.node}: ${first.reason}).`];
  const isPruned = view.audit.size >= AUDIT_LIMITS.rows;
  return { rows, gaps: isPruned ? [...gaps, "The audit log is full, so older changes have been dropped."] : gaps };
}
