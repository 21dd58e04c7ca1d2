/** Placement policies, and the roles of zones. */
import { flag, nullable, text } from "../../base/schema.ts";
import { zoneRoleSchema } from "../../model/placement/policy.ts";
import { command } from "./declaration.ts";

export const POLICY_COMMANDS = {
  "policy.enable": command({ policyId: text, enabled: flag }),
  /** The role of a zone in an active-active cluster; null removes it. */
  "zone.set": command({ zone: text, role: nullable(zoneRoleSchema) }),
};
