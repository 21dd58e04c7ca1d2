/**
 * Firewalls restrict inbound connections to VMs; a VM without one accepts all. Rules are stored as written: `tcp/80`, `udp/5000-5010`, `icmp` or
 * `any`, optionally with a source: `tcp/22@10.0.0.0/8`, `tcp/5432@app=web`. Pure.
 */
import type { Violation } from "../../base/errors.ts";
import { objectSchema, list, optional, record, text } from "../../base/schema.ts";
import { isValidName, validateLabels, NAME_RULE } from "../vm/validate.ts";
import { getVdcName } from "../access/vdc.ts";
import type { View } from "../view.ts";
import type { VmDefinition } from "../vm/vm.ts";
import { parseCidr } from "./ipv4.ts";

export interface Firewall {
  /** Also the row's key. */
  name: string;
  /** It applies only to this vdc's VMs. Absent: to those of all vdcs, and tenants can neither see nor change it. */
  vdc?: string;
  /** Applies to VMs with these names, including future ones, and to VMs that have all the labels. */
  vms: string[];
  labels: Record<string, string>;
  /** Inbound rules. */
  allow: string[];
}

export const firewallSchema = objectSchema<Firewall>({
  name: text,
  vdc: optional(text),
  vms: list(text),
  labels: record(text),
  allow: list(text),
});

export interface FirewallRule {
  protocol: "tcp" | "udp" | "icmp" | "any";
  /** First and last port; null: all. */
  ports: readonly [first: number, last: number] | null;
  /** The source: a CIDR block, VMs with a label, or null for any. */
  from: { block: string } | { label: readonly [key: string, value: string] } | null;
}

const LIMITS = { vms: 1_000, allow: 64 } as const;
const MAX_PORT = 65_535;

/** Null for anything but a rule as described above. */
export function parseFirewallRule(rule: string): FirewallRule | null {
  const [, protocol = "", first, last = first, source] = /^(tcp|udp|icmp|any)(?:\/(\d{1,5})(?:-(\d{1,5}))?)?(?:@(.+))?$/.exec(rule) ?? [];
  const hasPorts = protocol === "tcp" || protocol === "udp";
  if (protocol === "" || (first !== undefined && !hasPorts)) return null;
  const ports = first === undefined ? null : ([Number(first), Number(last)] as const);
  if (ports !== null && (ports[0] < 1 || ports[0] > ports[1] || ports[1] > MAX_PORT)) return null;
  const from = source === undefined ? null : parseSource(source);
  return from === undefined ? null : { protocol: protocol as FirewallRule["protocol"], ports, from };
}

/** Splits a list of rules at spaces and commas. */
export function splitRules(rules: string): string[] {
  return rules.split(/[\s,]+/).filter((rule) => rule !== "");
}

function parseSource(source: string): FirewallRule["from"] | undefined {
  const at = source.indexOf("=");
  if (at > 0) return { label: [source.slice(0, at), source.slice(at + 1)] };
  const block = source.includes("/") ? source : `${source}/32`;
  return parseCidr(block) === null ? undefined : { block };
}

export function validateFirewall({ name, vms, labels, allow }: Firewall): Violation[] {
  const violations: Violation[] = validateLabels(labels, "labels");
  if (!isValidName(name)) violations.push({ field: "name", message: `expected ${NAME_RULE}` });
  if (vms.length === 0 && Object.keys(labels).length === 0) violations.push({ field: "vms", message: "expected VM names or labels" });
  if (vms.length > LIMITS.vms)
    violations.push({ field: "vms", message: `expected at most ${LIMITS.vms} names; use a label to select more VMs` });
  if (allow.length > LIMITS.allow) violations.push({ field: "allow", message: `expected at most ${LIMITS.allow} rules` });
  for (const [i, vm] of vms.entries()) if (!isValidName(vm)) violations.push({ field: `vms[${i}]`, message: "expected a VM name" });
  for (const [i, rule] of allow.entries()) {
    if (parseFirewallRule(rule) !== null) continue;
    const message = `expected a rule such as tcp/80, tcp/22@10.0.0.0/8, udp/53@app=web or icmp, not ${JSON.stringify(rule.slice(0, 80))}`;
    violations.push({ field: `allow[${i}]`, message });
  }
  return violations;
}

export function firewallAppliesTo({ vdc, vms, labels }: Firewall, definition: Pick<VmDefinition, "name" | "labels" | "vdc">): boolean {
  if (vdc !== undefined && vdc !== getVdcName(definition)) return false;
  if (vms.includes(definition.name)) return true;
  const wanted = Object.entries(labels);
  return wanted.length > 0 && wanted.every(([key, value]) => definition.labels[key] === value);
}

/** The rules of all firewalls that apply to the VM, or null if none applies and all traffic is allowed. */
export function listFirewallRules(
  view: Pick<View, "firewalls">,
  definition: Pick<VmDefinition, "name" | "labels" | "vdc">,
): string[] | null {
  const firewalls = [...view.firewalls.values()].filter((firewall) => firewallAppliesTo(firewall, definition));
  return firewalls.length === 0 ? null : [...new Set(firewalls.flatMap(({ allow }) => allow))].toSorted();
}

/** The same, parsed. */
export function listParsedRules(
  view: Pick<View, "firewalls">,
  definition: Pick<VmDefinition, "name" | "labels" | "vdc">,
): FirewallRule[] | null {
  return listFirewallRules(view, definition)?.flatMap((rule) => parseFirewallRule(rule) ?? []) ?? null;
}

/**
 * Returns the sources that may connect to a port: null for all, and an empty list for none.
 * @param rules as returned by `listFirewallRules`
 */
export function listAllowedSources(rules: readonly string[] | null, protocol: string, port: number): string[] | null {
  if (rules === null) return null;
  const matching = rules
    .flatMap((rule) => parseFirewallRule(rule) ?? [])
    .filter(
      (rule) => [protocol, "any"].includes(rule.protocol) && (rule.ports === null || (rule.ports[0] <= port && port <= rule.ports[1])),
    );
  const sources = matching.flatMap(({ from }) => (from === null ? [] : "block" in from ? from.block : from.label.join("=")));
  return sources.length < matching.length ? null : [...new Set(sources)].toSorted();
}
