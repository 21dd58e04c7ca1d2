/** Serves the declared actions (src/model/action.ts). */
import type { Lookup, Risk } from "../model/action.ts";
import { getRisk } from "../model/actions.ts";
import type { View } from "../model/view.ts";
import type { Command } from "../state/commands.ts";
import type { CallContext } from "./context.ts";
import { findVm, type Purpose } from "./lookup.ts";
import { actorName } from "./auth/authenticate.ts";

/** The model does not know the commands, so this is where the compiler checks those of the actions. */
interface ServedAction<Row> {
  command: (row: Row, request: never, lookup: Lookup) => Command;
  risk: Risk | ((request: never) => Risk);
}

/** @param actOn finds the object that a request names, proposes the command, and builds the response */
export function serveActions<Method extends string, Row, Request, Response>(
  actions: Record<Method, ServedAction<NoInfer<Row>>>,
  actOn: (context: CallContext, request: Request, toCommand: (row: Row, view: View) => Command, purpose: Purpose) => Promise<Response>,
): Record<NoInfer<Method>, (request: Request, context: CallContext) => Promise<Response>> {
  const serve = (action: ServedAction<Row>) => (request: Request, context: CallContext) => {
    const actor = actorName(context.identity);
    const toCommand = (row: Row, view: View): Command =>
      action.command(row, request as never, { findVm: (name) => findVm(view, name), actor });
    return actOn(context, request, toCommand, getRisk(action, request as never) === "destroys" ? "destroy" : "use");
  };
  return Object.fromEntries(Object.entries<ServedAction<Row>>(actions).map(([method, action]) => [method, serve(action)])) as never;
}
