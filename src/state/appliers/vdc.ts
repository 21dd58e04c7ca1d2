/** Virtual datacenters: made, given quotas, deleted once nothing is in them. What the quotas forbid is in src/state/quotas.ts. */
import { RoostError } from "../../base/errors.ts";
import { changed, type GrantChanges } from "../../model/access/rights.ts";
import { someOf } from "../../base/some-of.ts";
import { type Vdc, VDC_LIMITS, vdcOf, withQuota } from "../../model/vdc.ts";
import { DEFAULT_VDC } from "../../model/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

export function create(tx: Transaction, command: Command<"vdc.create">): CommandResult {
  const { name } = command;
  if (name === DEFAULT_VDC || tx.get("vdcs", name) !== undefined)
    throw new RoostError({ kind: "exists", what: "vdc", name }, `roost vdc quota ${name} changes its limits`);
  put(tx, empty(tx, name), command);
  tx.emit("vdc.created", name, name, "created");
  return { ids: [name] };
}

export function change(tx: Transaction, command: Command<"vdc.change">): CommandResult {
  const { name } = command;
  put(tx, tx.get("vdcs", name) ?? (name === DEFAULT_VDC ? empty(tx, name) : missing(name)), command);
  tx.emit("vdc.changed", name, name, "changed");
  return { ids: [name] };
}

export function remove(tx: Transaction, { name }: Command<"vdc.delete">): CommandResult {
  if (name === DEFAULT_VDC)
    throw new RoostError({ kind: "precondition", reason: `vdc ${name} is always there` }, `roost vdc quota ${name} changes its limits`);
  if (tx.get("vdcs", name) === undefined) missing(name);
  const vms = tx.rows("vms", ({ definition }) => vdcOf(definition) === name).map(({ definition }) => `vm ${definition.name}`);
  const trashed = tx.rows("trash", ({ vm }) => vdcOf(vm.definition) === name).map(({ vm }) => `vm ${vm.definition.name} in the trash`);
  const volumes = tx.rows("volumes", ({ vdc, vmId, inPlace }) => vdc === name && vmId === null && inPlace !== true);
  const within = [...vms, ...trashed, ...volumes.map(({ pool, file }) => `volume ${pool}/${file}`)];
  if (within.length > 0)
    throw new RoostError({ kind: "precondition", reason: `vdc ${name} has ${someOf(within)}` }, "delete what is in it first");
  tx.put("vdcs", name, null);
  // Nobody has rights in the next one of that name because he had them in this one.
  const none: GrantChanges = { vdcs: { [name]: "none" } };
  for (const user of tx.rows("users", ({ grants, tokens }) =>
    [grants, ...tokens.map((one) => one.grants)].some(({ vdcs = {} }) => name in vdcs),
  )) {
    const tokens = user.tokens.map((token) => ({ ...token, grants: changed(token.grants, none) }));
    tx.put("users", user.id, { ...user, grants: changed(user.grants, none), tokens, revision: tx.index });
  }
  for (const provider of tx.rows("provider", ({ rules }) => rules.some(({ vdc }) => vdc === name)))
    tx.put("provider", "self", { ...provider, rules: provider.rules.filter(({ vdc }) => vdc !== name), revision: tx.index });
  tx.emit("vdc.deleted", name, name, "deleted");
  return { ids: [name] };
}

function empty(tx: Transaction, name: string): Vdc {
  return { name, quota: {}, createdAtMs: tx.atMs, revision: tx.index };
}

/** Of those in which somebody is to have a role: a misspelt one would be nobody's. */
export function requireVdcs(tx: Transaction, { vdcs = {} }: GrantChanges): void {
  for (const [name, role] of Object.entries(vdcs))
    if (role !== "none" && name !== DEFAULT_VDC && tx.get("vdcs", name) === undefined) missing(name);
}

function missing(name: string): never {
  throw new RoostError({ kind: "not-found", what: "vdc", name }, "roost vdc list shows them");
}

function put(tx: Transaction, vdc: Vdc, { description, quota }: Pick<Command<"vdc.change">, "description" | "quota">): void {
  if (tx.get("vdcs", vdc.name) === undefined && tx.state.vdcs.size >= VDC_LIMITS.vdcs)
    throw new RoostError({ kind: "exhausted", reason: `there are ${VDC_LIMITS.vdcs} vdcs already` }, "delete some first");
  const { description: before, ...row } = vdc;
  const said = description ?? before ?? "";
  tx.put("vdcs", vdc.name, {
    ...row,
    ...(said === "" ? {} : { description: said }),
    quota: withQuota(vdc.quota, quota),
    revision: tx.index,
  });
}
