/** What a resource kind needs from the API beyond its pure declaration: drivers, the scheduler, or a wait for the nodes. */
import { RoostError } from "../base/errors.ts";
import type { PolicyViolation } from "../gen/roost/v1/policy.ts";
import type { Node } from "../model/node.ts";
import { describePolicy, type Policy } from "../model/placement/policy.ts";
import { apiNames, type ResourceKind, type ResourceRow } from "../model/resource.ts";
import type { ResourceRows, ResourceTable } from "../model/resources.ts";
import { poolSettings } from "../model/storage/pool.ts";
import type { View } from "../model/view.ts";
import { lint, violationsOf } from "../scheduler/lint.ts";
import { poolFaults } from "../storage/open.ts";
import type { CallContext } from "./context.ts";
import { seenByNodes } from "./seen.ts";

interface Hooks<Row> {
  /** Runs before a create or an update is proposed. `spec` has no status fields, and its new secrets are not encrypted yet. Returns warnings. */
  admit?: (spec: Row, before: Row | undefined, view: View, context: CallContext) => Promise<string[]>;
  /** Waits after a create, so that the response can report what the nodes found. */
  settle?: (spec: Row, context: CallContext) => Promise<void>;
  /** Further fields of the message. */
  extend?: (row: Row, view: View) => object;
}

/** A policy can have thousands of members, which would make the response too large. */
const MAX_VIOLATIONS = 200;

const HOOKS: { [Table in ResourceTable]?: Hooks<ResourceRows[Table]> } = {
  networks: {
    settle: ({ id }, context) => seenByNodes(context, ({ info }) => info?.networks?.some(({ networkId }) => networkId === id) === true),
  },
  policies: {
    async admit(policy, _before, view) {
      const findings = policy.enabled ? lint(view, [policy]).findings : [];
      const error = findings.find(({ severity }) => severity === "error");
      if (error === undefined) return findings.map(({ code, message }) => `${code}: ${message}`);
      throw new RoostError(
        { kind: "precondition", reason: `policies ${error.policies.map(({ name }) => name).join(", ")} ${error.message}` },
        "disable or change any one of them",
      );
    },
    extend: (policy, view) => ({ violations: listPolicyViolations(view, policy) }),
  },
  pools: {
    async admit(pool, before, _view, context) {
      // The pool `default` has no settings at all, and nothing else about it can be updated.
      if (before !== undefined && pool.secrets === undefined) return [];
      const violations = poolFaults(pool.kind, poolSettings(pool), pool.secrets ?? {}, before?.secrets ?? {});
      if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
      const refusal = before === undefined && pool.path !== undefined ? await context.hooks.whyNoPool(pool.path) : null;
      if (refusal !== null) throw refusal;
      return [];
    },
    async settle({ id, shared }, context) {
      if (shared) await seenByNodes(context, (node) => hasPool(node, id));
    },
  },
};

export function getHooks(kind: ResourceKind): Hooks<ResourceRow> {
  return (HOOKS[apiNames(kind).table as ResourceTable] ?? {}) as Hooks<ResourceRow>;
}

export function hasPool({ info }: Node, poolId: string): boolean {
  return info?.pools.some((pool) => pool.poolId === poolId && pool.available) === true;
}

export function listPolicyViolations(view: View, policy: Policy): PolicyViolation[] {
  const wish = describePolicy(view, policy).replace(`policy ${policy.name}: `, "");
  return violationsOf(view, policy)
    .slice(0, MAX_VIOLATIONS)
    .map(({ vm, node }) => ({ policy: policy.name, vm: vm.definition.name, node: node.name, wish }));
}
