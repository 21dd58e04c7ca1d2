/** Appliers for what users ask of a service. The leader carries it out in members.ts. */
import { invalid, RoostError } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { findRole, type Service, SERVICE_LIMITS } from "../../model/service/service.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

export function scale(tx: Transaction, { serviceId, counts, by, demands = [], ifCount }: Command<"service.scale">): CommandResult {
  let service = requireService(tx, serviceId);
  for (const [name, to] of Object.entries(counts)) {
    const role = findRole(service, name);
    const names = service.roles.map((one) => one.name);
    if (role === undefined) throw invalid("role", `service ${service.name} has no role ${name}${didYouMean(name, names)}`);
    if (to < role.min || to > role.max) throw invalid(name, `expected ${role.min} to ${role.max} members, not ${to}`);
    const from = service.counts[name] ?? 0;
    if (ifCount !== undefined && ifCount !== from)
      throw new RoostError({ kind: "conflict", reason: `role ${name} has ${from} members by now, not ${ifCount}` });
    if (from === to) continue;
    const scaling = { atMs: tx.atMs, role: name, from, to, actor: by ?? tx.envelope.actor, demands };
    const scalings = [...service.scalings, scaling].slice(-SERVICE_LIMITS.scalings);
    service = { ...service, counts: { ...service.counts, [name]: to }, scalings, revision: tx.index };
    tx.put("services", service.id, service);
    tx.emit("service.scaled", service.id, service.name, `role ${name} scaled from ${from} to ${to}`);
  }
  return { ids: [serviceId] };
}

function requireService(tx: Transaction, id: string): Service {
  const service = tx.get("services", id);
  if (service === undefined) throw new RoostError({ kind: "not-found", what: "service", name: id });
  return service;
}
