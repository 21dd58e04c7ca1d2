/** Virtual datacenters and their quotas. */
import { optional, text } from "../../base/schema.ts";
import { quotaChangesSchema } from "../../model/vdc.ts";
import { command } from "./declaration.ts";

export const VDC_COMMANDS = {
  "vdc.create": command({ name: text, description: optional(text), quota: quotaChangesSchema }),
  "vdc.change": command({ name: text, description: optional(text), quota: quotaChangesSchema }),
  "vdc.delete": command({ name: text }),
};
