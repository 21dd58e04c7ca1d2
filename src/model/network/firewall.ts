/** Firewalls restrict the traffic of VMs; a VM without one is unrestricted. Rules are stored as written (firewall-rule.ts). Pure. */
import type { Violation } from "../../base/errors.ts";
import { type Infer, list, object, optional, record, text } from "../../base/schema.ts";
import { isValidName, NAME_RULE } from "../vm/validator.ts";
import { validateLabels } from "../vm/validate.ts";
import type { View } from "../view.ts";
import type { NameListStatus } from "../vm/name-lists.ts";
import { ALL_VMS, matchesSelector, type VmIdentity } from "../vm/selector.ts";
import { coversService, getProtocolNumbers, parseFirewallRule } from "./firewall-rule.ts";

export type Firewall = Infer<typeof firewallSchema> & NameListStatus;
export const firewallSchema = object({
  /** Also the row's key. */
  name: text,
  /** It applies only to this vdc's VMs. Absent: to those of all vdcs, and tenants can neither see nor change it. */
  vdc: optional(text),
  /** Applies to VMs with these names, including future ones, and to VMs that have all the labels. `*` stands for every name. With neither, it applies to no VM. */
  vms: list(text),
  labels: record(text),
  /** Inbound rules. */
  allow: list(text),
  deny: optional(list(text)),
  allowOutbound: optional(list(text)),
  denyOutbound: optional(list(text)),
  /** `allow` or `deny`, for traffic that no rule matches. Absent: inbound traffic is denied, and outbound traffic is allowed. */
  defaultInbound: optional(text),
  defaultOutbound: optional(text),
});

export const ACTIONS = ["allow", "deny"] as const;

export type Direction = "inbound" | "outbound";

/** The fields that hold rules, in the order of evaluation. */
export const RULE_LISTS = [
  { field: "deny", direction: "inbound", action: "deny" },
  { field: "allow", direction: "inbound", action: "allow" },
  { field: "denyOutbound", direction: "outbound", action: "deny" },
  { field: "allowOutbound", direction: "outbound", action: "allow" },
] as const;

/** Identifies a rule in the cluster. */
export interface RuleRef {
  firewall: string;
  direction: Direction;
  action: (typeof ACTIONS)[number];
  rule: string;
}

const LIMITS = { vms: 1_000, rules: 64, ruleLength: 400 } as const;

export function validateFirewall(firewall: Firewall): Violation[] {
  const { name, vms, labels } = firewall;
  const violations: Violation[] = validateLabels(labels, "labels");
  if (!isValidName(name)) violations.push({ field: "name", message: `expected ${NAME_RULE}` });
  if (vms.length > LIMITS.vms)
    violations.push({ field: "vms", message: `expected at most ${LIMITS.vms} names; use a label to select more VMs` });
  for (const { field } of RULE_LISTS)
    if ((firewall[field] ?? []).length > LIMITS.rules) violations.push({ field, message: `expected at most ${LIMITS.rules} rules` });
  for (const [i, vm] of vms.entries())
    if (!isValidName(vm) && vm !== ALL_VMS) violations.push({ field: `vms[${i}]`, message: "expected a VM name" });
  for (const { field } of RULE_LISTS)
    for (const [i, rule] of (firewall[field] ?? []).entries()) {
      if (rule.length <= LIMITS.ruleLength && parseFirewallRule(rule) !== null) continue;
      const message = `expected a rule such as tcp/80, tcp/22@10.0.0.0/8, udp/53@app=web or icmp, not ${JSON.stringify(rule.slice(0, 80))}`;
      violations.push({ field: `${field}[${i}]`, message });
    }
  for (const field of ["defaultInbound", "defaultOutbound"] as const)
    if (!ACTIONS.some((action) => action === (firewall[field] ?? action))) violations.push({ field, message: "expected allow or deny" });
  return violations;
}

/** The firewalls that apply to a VM, by name. */
export function listVmFirewalls(view: Pick<View, "firewalls">, definition: VmIdentity): Firewall[] {
  return [...view.firewalls.values()].filter((one) => matchesSelector(one, definition)).toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

export function listRules(firewall: Firewall): RuleRef[] {
  return RULE_LISTS.flatMap(({ field, direction, action }) =>
    [...new Set(firewall[field])].map((rule) => ({ firewall: firewall.name, direction, action, rule })),
  );
}

export function formatRuleKey({ firewall, direction, action, rule }: RuleRef): string {
  return `${firewall} ${direction} ${action} ${rule}`;
}

export function deniesByDefault({ defaultInbound, defaultOutbound }: Firewall, direction: Direction): boolean {
  return direction === "inbound" ? defaultInbound !== "allow" : defaultOutbound === "deny";
}

/** Traffic must be allowed by each layer in which a firewall denies by default, so that a vdc's firewalls cannot widen the cluster-wide ones. */
export interface Layer<Rule> {
  /** The firewalls that deny by default. */
  closedBy: string[];
  allow: Rule[];
}

/** What a VM's firewalls say about one direction. Deny rules win. */
export interface Filter<Rule> {
  deny: Rule[];
  /** The cluster-wide layer comes first. Empty if all other traffic is allowed. */
  layers: Layer<Rule>[];
}

export function combineFirewalls(firewalls: readonly Firewall[], direction: Direction): Filter<RuleRef> {
  const pickRules = (from: readonly Firewall[], action: RuleRef["action"]): RuleRef[] =>
    from.flatMap((firewall) => {
      const { field } = RULE_LISTS.find((one) => one.direction === direction && one.action === action)!;
      return [...new Set(firewall[field])].map((rule) => ({ firewall: firewall.name, direction, action, rule }));
    });
  const layers = [firewalls.filter(({ vdc }) => !vdc), firewalls.filter(({ vdc }) => vdc)].map((layer) => ({
    closedBy: layer.filter((firewall) => deniesByDefault(firewall, direction)).map(({ name }) => name),
    allow: pickRules(layer, "allow"),
  }));
  return { deny: pickRules(firewalls, "deny"), layers: layers.filter(({ closedBy }) => closedBy.length > 0) };
}

/** `only tcp/80, tcp/443 except any@10.0.0.5`, `all traffic` or `nothing`. */
export function describeFilter({ deny, layers }: Filter<RuleRef>): string {
  const format = (rules: readonly RuleRef[]): string => [...new Set(rules.map(({ rule }) => rule))].toSorted().join(", ");
  if (deny.some(({ rule }) => rule === "any") || layers.some(({ allow }) => allow.length === 0)) return "nothing";
  const allowed = layers.length === 0 ? "all traffic" : `only ${layers.map(({ allow }) => format(allow)).join(", and of that only ")}`;
  return deny.length === 0 ? allowed : `${allowed} except ${format(deny)}`;
}

/** What one firewall allows by itself. */
export function describeDirection(firewall: Firewall, direction: Direction): string {
  return describeFilter(combineFirewalls([firewall], direction)).replace(/^only /, "");
}

export function describeFirewall(firewall: Firewall): string {
  const outbound = describeDirection(firewall, "outbound");
  return `allows ${describeDirection(firewall, "inbound")}${outbound === "all traffic" ? "" : `; outbound: ${outbound}`}`;
}

/** Describes the sources that may connect to a port of a VM with these firewalls: null for all, and an empty list for none. */
export function listAllowedSources(firewalls: readonly Firewall[], protocol: string, port: number): string[] | null {
  const [number = 0] = getProtocolNumbers(protocol) ?? [];
  const listSources = (rules: readonly RuleRef[]): string[] | null => {
    const matching = rules.flatMap(({ rule }) => parseFirewallRule(rule) ?? []).filter((rule) => coversService(rule, number, port));
    const sources = matching.flatMap(({ peer }) => (peer === null ? [] : "block" in peer ? peer.block : peer.label.join("=")));
    return sources.length < matching.length ? null : [...new Set(sources)].toSorted();
  };
  const { deny, layers } = combineFirewalls(firewalls, "inbound");
  const denied = listSources(deny);
  const [allowed, within] = layers.map(({ allow }) => listSources(allow)).filter((sources) => sources !== null);
  if (denied === null || within?.length === 0) return [];
  if (allowed === undefined && denied.length === 0) return null;
  const limits = `${within ? ` within ${within.join(" or ")}` : ""}${denied.length > 0 ? ` except ${denied.join(" and ")}` : ""}`;
  return (allowed ?? ["anywhere"]).map((source) => source + limits);
}
