/** roost subscription ack. The standard verbs come from src/cli/resource.ts. */
import type { Command } from "commander";
import type { Io } from "../io.ts";
import { withSession } from "../session.ts";
import { revisionIn } from "./events.ts";

export function addSubscriptionVerbs(group: Command, io: Io): void {
  group
    .command("ack <subscription> <revision>")
    .description("acknowledge all events up to this revision; `roost events --subscription NAME` reads the rest")
    .action((subscription: string, text: string, _options: object, command: Command) =>
      withSession(io, command, async ({ client, limits }) => {
        await client.call("SubscriptionService", "AcknowledgeEvents", { subscription, revision: revisionIn("revision", text) }, limits);
      }),
    );
}
