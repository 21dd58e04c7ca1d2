/** roost subscription ack. The standard verbs come from src/cli/resource.ts. */
import type { RoostCommand } from "../../command.ts";
import { parseRevision } from "./events.ts";

export function addSubscriptionVerbs(group: RoostCommand): void {
  group
    .command("ack <subscription> <revision>")
    .summary("Acknowledge events up to a revision")
    .description("Acknowledge all events up to this revision. Read later events with `roost events --subscription NAME`.")
    .sessionAction(async ({ call }, subscription: string, text: string) => {
      await call("SubscriptionService", "AcknowledgeEvents", { subscription, revision: parseRevision("revision", text) });
    });
}
