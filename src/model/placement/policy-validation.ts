/** Validates a policy and its references. The API reports all violations at once; the applier validates again. */
import type { Violation } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { isValidName, NAME_RULE } from "../vm/validator.ts";
import { validateLabels } from "../vm/validate.ts";
import type { Policy } from "./policy.ts";
import type { View } from "../view.ts";
import { GRANT_ALL } from "../access/grant-list.ts";
import { vdcExists } from "../access/vdc.ts";

export const POLICY_LIMITS = { policies: 1_000, members: 1_000, targets: 1_000, weight: 1_000 } as const;

/** These refer to zones by role, so a policy cannot refer to a zone with such a name. */
const ZONE_ROLES: readonly string[] = ["primary", "secondary"];

/** Returns all violations, with field names as in the API's Policy. The caller checks that the policy's name is unique. */
export function validatePolicy(policy: Policy, view: Pick<View, "vms" | "nodes" | "zoneRoles" | "clouds" | "vdcs">): Violation[] {
  const violations: Violation[] = [];
  const add = (field: string, message: string): void => void violations.push({ field, message });
  if (!isValidName(policy.name)) add("name", `expected ${NAME_RULE}`);
  if (!Number.isSafeInteger(policy.weight) || policy.weight < 0 || policy.weight > POLICY_LIMITS.weight)
    add("weight", `expected a whole number from 0 to ${POLICY_LIMITS.weight}, not ${policy.weight}`);
  if (policy.members.length > POLICY_LIMITS.members)
    add("members", `expected at most ${POLICY_LIMITS.members} VMs, not ${policy.members.length}; select them by label instead`);
  for (const [i, id] of policy.members.entries()) if (!view.vms.has(id)) add(`members[${i}]`, `VM ${id} not found`);
  violations.push(...validateLabels(policy.memberLabels ?? {}, "member_labels"));
  for (const vdc of policy.vdcs ?? []) if (vdc !== GRANT_ALL && !vdcExists(view, vdc)) add("vdcs", `vdc ${JSON.stringify(vdc)} not found`);
  validateTarget(policy, view, add);
  return violations;
}

function validateTarget(
  { target, strength }: Policy,
  view: Pick<View, "nodes" | "zoneRoles" | "clouds">,
  add: (field: string, message: string) => void,
): void {
  if ((target.kind === "zones" || target.kind === "vms") && (strength === "must-not" || strength === "prefer-not"))
    add("rule", `${strength} only applies to nodes; use must or prefer with zones and affinities`);
  switch (target.kind) {
    case "nodes": {
      if (target.nodeIds.length > POLICY_LIMITS.targets) add("nodes", `expected at most ${POLICY_LIMITS.targets} nodes`);
      for (const [i, id] of target.nodeIds.entries()) {
        const node = view.nodes.get(id);
        if (node === undefined || node.state === "removed") add(`nodes[${i}]`, `node ${id} not found`);
      }
      for (const { field, message } of validateLabels(target.labels ?? {}, "node_labels")) add(field, message);
      if (target.nodeIds.length === 0 && Object.keys(target.labels ?? {}).length === 0) add("nodes", "expected at least one node or label");
      return;
    }
    case "zones": {
      const known = listZones(view);
      if (target.zones.length === 0) add("zones", "expected at least one zone");
      for (const [i, zone] of target.zones.entries()) {
        if (known.has(zone) || ZONE_ROLES.includes(zone)) continue;
        const names = [...known].toSorted();
        add(
          `zones[${i}]`,
          `zone ${JSON.stringify(zone)} not found${didYouMean(zone, names)}; available: ${[...names, ...ZONE_ROLES].join(", ")}`,
        );
      }
      return;
    }
    case "clouds": {
      const names = [...view.clouds.values()].map(({ name }) => name).toSorted();
      if (strength !== "must" && strength !== "must-not") add("rule", "expected must or must-not for clouds");
      for (const [i, name] of target.clouds.entries())
        if (!names.includes(name))
          add(
            `clouds[${i}]`,
            `cloud ${JSON.stringify(name)} not found${didYouMean(name, names)}; list the clouds with \`roost cloud list\``,
          );
      return;
    }
    case "vms":
      return;
  }
}

/** Names of the zones that have nodes or a role. */
export function listZones(view: Pick<View, "nodes" | "zoneRoles">): Set<string> {
  const zones = new Set(view.zoneRoles.keys());
  for (const node of view.nodes.values()) if (node.zone !== "" && node.state !== "removed") zones.add(node.zone);
  return zones;
}
