/** Subscriptions to the events. `key` is OWNER/NAME. */
import { text, wholeNumber } from "../../base/schema.ts";
import { command } from "./declaration.ts";

export const SUBSCRIPTION_COMMANDS = {
  "subscription.acknowledge": command({ key: text, revision: wholeNumber }),
};
