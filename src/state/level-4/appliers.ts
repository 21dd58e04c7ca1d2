/**
 * Replays the commands in src/state/level-4/commands.ts. Events and errors are part of the replicated state, so their kinds and the order of the
 * checks must stay exactly as in level 4. Only their wording may change (src/state/wording.ts).
 */
import { invalid, RoostError, throwIfInvalid } from "../../base/errors.ts";
import { formatList } from "../../base/text/format-list.ts";
import { formatCount } from "../../base/text/plural.ts";
import { validateReceiver } from "../../model/health/alert.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { LEVEL_5 } from "../../model/cluster/feature-level.ts";
import { checkNetworkConflicts } from "../../model/network/conflicts.ts";
import { validateNetwork } from "../../model/network/validate.ts";
import { validateFirewall } from "../../model/network/firewall.ts";
import { validatePortForward, formatPort } from "../../model/network/port-forward.ts";
import { fixedRange, formatSubnet, type Lease } from "../../model/network/network.ts";
import { listRequiredPools } from "../../model/placement/constraints.ts";
import { type Vdc, applyQuotaChanges } from "../../model/access/vdc.ts";
import { POOL } from "../../model/resources/pool.ts";
import { VDC } from "../../model/resources/vdc.ts";
import { DEFAULT_VDC, listDefinitions } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { LEVEL_4_COMMANDS } from "./commands.ts";
import type { CommandResult, EventKind } from "../outcome.ts";
import { createResource } from "../resources.ts";
import type { Rows, TableName } from "../tables.ts";
import type { Transaction } from "../transaction.ts";
import { forgetReceiver } from "../cluster/alerts.ts";
import { writePolicy } from "../vm/policies.ts";
import { forgetPoolVolumes } from "../storage/pools.ts";
import { requireSealedText } from "../cluster/secrets.ts";
import { revokeVdcRoles } from "../access/vdcs.ts";

export const LEVEL_4_APPLIERS: { [T in keyof typeof LEVEL_4_COMMANDS]: (tx: Transaction, command: Command<T>) => CommandResult } = {
  "firewall.set"(tx, { firewall }) {
    const { name, vms, labels, allow } = firewall;
    throwIfInvalid(validateFirewall({ name, vms, labels, allow }, true));
    if (!tx.state.firewalls.has(name) && tx.state.firewalls.size >= 1_000)
      throwExhausted("firewall limit reached (1000)", "use a label to apply one firewall to many VMs");
    tx.put("firewalls", name, { name, vms: vms.toSorted(), labels, allow });
    return done(tx, "firewall.changed", name, name, `allows ${allow.join(", ") || "nothing"}`);
  },
  "firewall.delete"(tx, { name }) {
    take(tx, "firewalls", "firewall", name, "list firewalls with `roost firewall list`");
    return done(tx, "firewall.changed", name, name, "deleted");
  },

  "forward.add"(tx, { networkId, vmId, forward }) {
    // The raise to level 5 has moved the port forwards out of the leases, so this one could never be deleted.
    if (tx.hasLevel(LEVEL_5)) throwPrecondition("the cluster has just been upgraded", "use `roost port-forward create`");
    const network = tx.get("networks", networkId) ?? throwNotFound("network", networkId);
    const name = tx.get("vms", vmId)?.definition.name ?? vmId;
    const addresses = tx.rows("nodes").flatMap(({ apiAddress, peerAddress }) => [apiAddress, peerAddress]);
    throwIfInvalid(validatePortForward(forward, addresses));
    const [lease] = tx.rows("leases", (row) => row.vmId === vmId && row.networkId === networkId);
    if (lease === undefined)
      throwPrecondition(`VM ${name} has no address in network ${network.name}`, "list its addresses with `roost lease list`");
    if (network.lan !== undefined)
      throwPrecondition(
        `network ${network.name} is on a LAN, so the nodes do not route its traffic`,
        `connect to ${lease.ip} directly, or forward the port on the LAN's router`,
      );
    const port = formatPort(forward);
    const ports = tx.rows("leases").flatMap(listPorts);
    if (ports.includes(port))
      throw new RoostError(
        { kind: "exists", what: "forward", name: port },
        "choose another port; `roost port-forward list` shows the ports in use",
      );
    if (ports.length >= 1_000) throwExhausted("port forward limit reached (1000)", "delete some, or put the VMs on a LAN");
    tx.put("leases", lease.ip, { ...lease, forwards: [...(lease.forwards ?? []), forward] });
    tx.emit("network.forward", networkId, network.name, `${port} is forwarded to port ${forward.vmPort} of VM ${name}`);
    return { ids: [lease.ip] };
  },
  "forward.remove"(tx, command) {
    const network = tx.get("networks", command.networkId) ?? throwNotFound("network", command.networkId);
    const port = formatPort(command);
    const [lease] = tx.rows("leases", (row) => row.networkId === network.id && listPorts(row).includes(port));
    const { forwards: before = [], ...rest } = lease ?? throwNotFound("forward", port, "list port forwards with `roost port-forward list`");
    const forwards = before.filter((forward) => formatPort(forward) !== port);
    tx.put("leases", rest.ip, forwards.length === 0 ? rest : { ...rest, forwards });
    tx.emit("network.forward", network.id, network.name, `${port} is no longer forwarded`);
    return { ids: [rest.ip] };
  },

  "network.create": (tx, { network }) => createResource(tx, { kind: "network", spec: network }),
  "network.change"(tx, { networkId, size, fixed, dns }) {
    const before = tx.get("networks", networkId) ?? throwNotFound("network", networkId);
    if (size !== undefined && before.fixed !== undefined)
      throw invalid("size", `network ${before.name} has fixed addresses`, "pass the complete new list with `--fixed`");
    if (fixed !== undefined && before.fixed === undefined)
      throw invalid("fixed", `network ${before.name} has an address range`, "change its size with `--size`");
    const { dns: oldServers = [], ...kept } = before;
    const servers = dns ?? oldServers;
    const range = { size: size ?? kept.size, ...(fixed && fixedRange(fixed)) };
    const row = { ...kept, ...range, ...(servers.length > 0 && { dns: servers }), revision: tx.index };
    throwIfInvalid(validateNetwork(row));
    checkNetworkConflicts(row, tx.state, before);
    tx.put("networks", row.id, row);
    const message = `${formatCount(row.size, "address", "addresses")} in ${formatSubnet(row)}${servers.length === 0 ? "" : `, DNS ${servers.join(", ")}`}`;
    return done(tx, "network.changed", row.id, row.name, message);
  },
  "network.delete"(tx, { networkId }) {
    const { name } = take(tx, "networks", "network", networkId);
    const leases = tx.rows("leases", (lease) => lease.networkId === networkId);
    const users = new Set(leases.map(({ vmId }) => tx.get("vms", vmId)?.definition.name ?? vmId));
    if (users.size > 0) throwPrecondition(`network ${name} is used by ${formatList([...users])}`, "delete these VMs first");
    return done(tx, "network.deleted", networkId, name, "deleted");
  },

  "policy.create"(tx, { policy }) {
    tx.requireCluster();
    if (tx.state.policies.has(policy.id)) throw new RoostError({ kind: "exists", what: "policy", name: policy.id });
    if (tx.state.policies.size >= 1_000) throwExhausted("policy limit reached (1000)", "delete some first");
    writePolicy(tx, { ...policy, revision: tx.index });
    return done(tx, "policy.created", policy.id, policy.name, policy.enabled ? "created and enabled" : "created, but disabled");
  },
  "policy.update"(tx, { policy }) {
    const { enabled } = tx.get("policies", policy.id) ?? throwNotFound("policy", policy.id);
    writePolicy(tx, { ...policy, enabled, revision: tx.index });
    return done(tx, "policy.changed", policy.id, policy.name, "changed");
  },
  "policy.delete": (tx, { policyId }) => done(tx, "policy.deleted", policyId, take(tx, "policies", "policy", policyId).name, "deleted"),

  "pool.create"(tx, { pool }) {
    tx.requireCluster();
    if (tx.state.pools.has(pool.id)) throw new RoostError({ kind: "exists", what: "pool", name: pool.id });
    if (tx.state.poolIdByName.has(pool.name)) throw new RoostError({ kind: "exists", what: "pool", name: pool.name });
    const row = { ...pool, createdAtMs: tx.atMs, revision: tx.index };
    POOL.checkConflicts?.(row, tx.state, undefined);
    tx.put("pools", pool.id, row);
    return done(tx, "pool.created", pool.id, pool.name, POOL.summarize?.(row, tx.state) ?? "");
  },
  "pool.delete"(tx, { name }) {
    const pool = take(tx, "pools", "pool", tx.state.poolIdByName.get(name) ?? throwNotFound("pool", name));
    const vms = tx.rows("vms", (vm) => listDefinitions(vm).some((definition) => listRequiredPools(definition).includes(name)));
    const users = vms.map(({ definition }) => definition.name);
    if (users.length > 0)
      throwPrecondition(
        `pool ${name} is used by ${users.slice(0, 5).join(", ")}${users.length > 5 ? ", …" : ""}`,
        "delete these VMs first",
      );
    forgetPoolVolumes(tx, pool);
    return done(tx, "pool.deleted", pool.id, name, "deleted; its files were left in place");
  },

  "receiver.set"(tx, { receiver }) {
    throwIfInvalid(validateReceiver(receiver));
    if (receiver.secret !== undefined) requireSealedText(tx, receiver.secret);
    if (!tx.state.receivers.has(receiver.name) && tx.state.receivers.size >= 20) throwExhausted("receiver limit reached (20)");
    tx.put("receivers", receiver.name, { ...receiver, revision: tx.index });
    return done(
      tx,
      "receiver.changed",
      receiver.name,
      receiver.name,
      `receives notifications by ${receiver.by.kind === "mail" ? "email" : "webhook"}`,
    );
  },
  "receiver.delete"(tx, { name }) {
    forgetReceiver(tx, take(tx, "receivers", "receiver", name, "list receivers with `roost receiver list`"));
    return done(tx, "receiver.changed", name, name, "deleted");
  },

  "subscription.create"(tx, { owner, name }) {
    const key = `${owner}/${name}`;
    if (!isValidName(name)) throw invalid("name", `expected ${NAME_RULE}`);
    if (tx.state.subscriptions.has(key))
      throw new RoostError({ kind: "exists", what: "subscription", name }, `read it with \`roost events --subscription ${name}\``);
    if (tx.rows("subscriptions", (row) => row.owner === owner).length >= 32)
      throwExhausted(`${owner} has reached the limit of 32 subscriptions`, "delete one with `roost subscription delete NAME`");
    tx.put("subscriptions", key, { owner, name, acknowledged: tx.index, acknowledgedAtMs: tx.atMs, revision: tx.index });
    return done(tx, "subscription.changed", key, name, "created");
  },
  "subscription.delete"(tx, { key }) {
    const hint = "list yours with `roost subscription list`, or create one with `roost subscription create`";
    return done(tx, "subscription.changed", key, take(tx, "subscriptions", "subscription", key, hint).name, "deleted");
  },

  "vdc.create"(tx, command) {
    const { name } = command;
    if (name === DEFAULT_VDC || tx.state.vdcs.has(name))
      throw new RoostError({ kind: "exists", what: "vdc", name }, `change its quota with \`roost vdc set ${name}\``);
    putVdc(tx, undefined, command);
    return done(tx, "vdc.created", name, name, "created");
  },
  "vdc.change"(tx, command) {
    const { name } = command;
    const before =
      tx.get("vdcs", name) ?? (name === DEFAULT_VDC ? undefined : throwNotFound("vdc", name, "list vdcs with `roost vdc list`"));
    putVdc(tx, before, command);
    return done(tx, "vdc.changed", name, name, "changed");
  },
  "vdc.delete"(tx, { name }) {
    if (name === DEFAULT_VDC)
      throwPrecondition(`vdc ${name} is built in and cannot be deleted`, `change its quota with \`roost vdc set ${name}\``);
    const vdc = take(tx, "vdcs", "vdc", name, "list vdcs with `roost vdc list`");
    const contents = VDC.usedBy?.(vdc, tx.state) ?? [];
    if (contents.length > 0) throwPrecondition(`vdc ${name} still contains ${formatList(contents)}`, "delete its contents first");
    revokeVdcRoles(tx, vdc);
    return done(tx, "vdc.deleted", name, name, "deleted");
  },
};

function putVdc(tx: Transaction, before: Vdc | undefined, { name, quota, ...command }: Omit<Command<"vdc.change">, "type">): void {
  if (before === undefined && tx.state.vdcs.size >= 1_000) throwExhausted("vdc limit reached (1000)", "delete some first");
  const description = command.description ?? before?.description ?? "";
  const row = {
    name,
    quota: applyQuotaChanges(before?.quota ?? {}, quota),
    createdAtMs: before?.createdAtMs ?? tx.atMs,
    revision: tx.index,
  };
  tx.put("vdcs", name, description === "" ? row : { ...row, description });
}

function listPorts({ forwards = [] }: Lease): string[] {
  return forwards.map(formatPort);
}

/** Deletes a row and returns it. */
function take<T extends TableName>(tx: Transaction, table: T, what: string, key: string, hint?: string): Rows[T] {
  const row = tx.get(table, key) ?? throwNotFound(what, key, hint);
  tx.put(table, key, null);
  return row;
}

function done(tx: Transaction, event: EventKind, id: string, name: string, message: string): CommandResult {
  tx.emit(event, id, name, message);
  return { ids: [id] };
}

function throwNotFound(what: string, name: string, hint?: string): never {
  throw new RoostError({ kind: "not-found", what, name }, hint);
}

function throwPrecondition(reason: string, hint: string): never {
  throw new RoostError({ kind: "precondition", reason }, hint);
}

function throwExhausted(reason: string, hint?: string): never {
  throw new RoostError({ kind: "exhausted", reason }, hint);
}
