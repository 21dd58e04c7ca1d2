/** Implements `validate_only`, with which a client avoids asking for confirmation of a request that would be refused. */
import type { View } from "../model/view.ts";
import { simulateCommand } from "../placing/what-if.ts";
import type { Command } from "../state/commands.ts";
import { actorName } from "./auth/authenticate.ts";
import { requireInVdcs, unfiltered } from "./auth/vdc-scope.ts";
import type { CallContext } from "./context.ts";
import { asState } from "./lookup.ts";

/** Applies the command to a copy of the state. */
export function requireAcceptable({ identity, nowMs }: CallContext, view: View, command: Command, method: string): void {
  requireInVdcs(identity, view, { command, what: method });
  simulateCommand(asState(unfiltered(view)), command, { actor: actorName(identity), atMs: nowMs() });
}
