/** roost subscription …: the cluster remembers how far a reader of the events has come. */
import type { Command } from "commander";
import type { Subscription__Output } from "../../gen/roost/v1/subscription.ts";
import type { Io } from "../io.ts";
import { timeText } from "../moment.ts";
import { type Column, printList } from "../output.ts";
import { eachItem, withSession } from "../session.ts";
import { revisionIn } from "./events.ts";

const COLUMNS: Column<Subscription__Output>[] = [
  { header: "NAME", cell: ({ name }) => name },
  { header: "OWNER", cell: ({ owner }) => owner },
  { header: "STATE", cell: ({ state }) => state },
  { header: "ACKNOWLEDGED", cell: ({ acknowledged }) => String(acknowledged) },
  { header: "AT", cell: ({ acknowledgedAtMs }) => timeText(acknowledgedAtMs) },
];

export function addSubscriptionCommands(program: Command, io: Io): void {
  const group = program.command("subscription").description("remember how far a reader of the events has come");

  group
    .command("create <name>")
    .description("make one that begins with the next event")
    .addHelpText("after", "\nExample:\n  roost subscription create billing\n  roost events --subscription billing\n")
    .action((name: string, _options: object, command: Command) =>
      withSession(io, command, async ({ client, limits, format }) => {
        const { subscription } = await client.call("SubscriptionService", "CreateSubscription", { name, requestId: io.newId() }, limits);
        await printList(io, format, subscription === null ? [] : [subscription], COLUMNS, (row) => row);
      }),
    );

  group
    .command("list")
    .alias("ls")
    .description("your subscriptions; an admin sees all")
    .action((_options: object, command: Command) =>
      withSession(io, command, async ({ client, consistency, limits, format }) => {
        const { subscriptions } = await client.call("SubscriptionService", "ListSubscriptions", { consistency }, limits);
        await printList(io, format, subscriptions, COLUMNS, (row) => row);
      }),
    );

  group
    .command("ack <name> <revision>")
    .description("say that you have dealt with all events up to this revision")
    .action((subscription: string, text: string, _options: object, command: Command) =>
      withSession(io, command, async ({ client, limits }) => {
        await client.call("SubscriptionService", "AcknowledgeEvents", { subscription, revision: revisionIn("revision", text) }, limits);
      }),
    );

  group
    .command("delete <name...>")
    .description("forget subscriptions; an admin names those of others as OWNER/NAME")
    .action((names: string[], _options: object, command: Command) =>
      withSession(io, command, ({ client, limits }) =>
        eachItem(io, names, async (subscription) => {
          await client.call("SubscriptionService", "DeleteSubscription", { subscription, requestId: io.newId() }, limits);
          io.out(`${subscription}: deleted\n`);
        }),
      ),
    );
}
