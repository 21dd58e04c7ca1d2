/** The identity provider at which users may log in. */
import { text } from "../../base/schema.ts";
import { providerSchema } from "../../model/access/provider.ts";
import { grantsSchema } from "../../model/access/rights.ts";
import { command } from "./declaration.ts";

export const PROVIDER_COMMANDS = {
  "provider.set": command({ provider: providerSchema }),
  "provider.unset": command({}),
  /** A user has logged in there for the first time, or his claims give other roles than before. */
  "provider.enter": command({ id: text, name: text, subject: text, grants: grantsSchema }),
};
