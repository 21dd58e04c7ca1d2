/** Makes one change with several commands, because every node applies a command without a pause. */
import { hash } from "node:crypto";
import { RoostError } from "../base/errors.ts";
import { ignoring, isExpected } from "../base/failures.ts";
import type { View } from "../model/view.ts";
import { previewOutcome } from "../state/apply.ts";
import type { Command } from "../state/commands.ts";
import type { CommandResult } from "../state/outcome.ts";
import { requestTime } from "../state/requests/request-id.ts";
import { actorName } from "./auth/authenticate.ts";
import { requireInVdcs, unfiltered } from "./auth/vdc-scope.ts";
import { type CallContext, checkRequestId, findCachedResult, propose, readState } from "./context.ts";
import { mapSliced } from "../base/async/time-slicing.ts";
import { asState } from "../state/state.ts";

/** The kinds of error that mean that the state has changed since a command was checked. */
const REFUSALS = ["not-found", "precondition", "conflict"];
const MAX_PLANS = 10;

/**
 * Checks all commands before it proposes the first, so they must not depend on each other. A retry of an interrupted request does the rest.
 * If a later command is refused after all, the rest is planned again.
 * @param toCommands `isResumed`: an earlier attempt has made a part of the change, so some of the request's names no longer resolve
 * @returns the results of all attempts
 */
export async function proposeInBatches(
  context: CallContext,
  requestId: string,
  toCommands: (view: View, isResumed: boolean) => Promise<Command[]>,
): Promise<CommandResult[]> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  if (requestId !== "") checkRequestId(requestId, context.nowMs());
  const results: CommandResult[] = [];
  // The ID of a refused command is used up too.
  let batch = 0;
  const findNext = () => ignoring(REFUSALS, () => findCachedResult(context, view, toBatchId(requestId, batch)));
  for (let result = findNext(); result !== null; batch++, result = findNext()) if (result !== undefined) results.push(result);
  // The last command carries the request's own ID, so a request that has ended never starts again.
  const last = findCachedResult(context, view, requestId);
  if (last !== null) return [...results, last];
  let lastId: string | null = requestId;
  for (let plans = 1, current = view; ; plans++) {
    const commands = await toCommands(current, results.length > 0);
    if (commands.length > 1) await mapSliced(context, commands, (command) => requireAccepted(context, command));
    try {
      for (const command of commands) {
        const id: string = (command === commands.at(-1) ? lastId : null) ?? toBatchId(requestId, batch++);
        if (id === lastId) lastId = null;
        results.push(await propose(context, command, id));
      }
      return results;
    } catch (error) {
      if (results.length === 0 || plans === MAX_PLANS || !isExpected(error, REFUSALS)) throw error;
      current = (await readState(context, "CONSISTENCY_LINEARIZABLE")).view;
    }
  }
}

/** The ID of one part of a request. @param laterMs is added to the time in it */
export function toBatchId(requestId: string, batch: number, laterMs = 0): string {
  const time = requestTime(requestId);
  if (time?.kind !== "caller") return "";
  return `${hash("sha256", requestId, "base64url")}.${batch}@${String(time.madeMs + laterMs).padStart(12, "0")}`;
}

function requireAccepted(context: CallContext, command: Command): void {
  const refusal = findRefusal(context, command);
  if (refusal !== null) throw refusal;
}

/** Why the cluster would refuse the command now. @throws RoostError if the caller may not send it */
export function findRefusal({ identity, store, nodeId, nowMs }: CallContext, command: Command): RoostError | null {
  requireInVdcs(identity, store.view(), { command, what: command.type });
  const envelope = { command, origin: nodeId, actor: actorName(identity), atMs: nowMs(), requestId: "", term: 0 };
  const outcome = previewOutcome(asState(unfiltered(store.view())), envelope);
  return outcome.ok ? null : new RoostError(outcome.fault, outcome.hint);
}
