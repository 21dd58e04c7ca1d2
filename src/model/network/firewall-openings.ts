/** Finds the traffic that one set of firewalls blocks and another lets through. Pure. */
import { combineFirewalls, describeFilter, type Direction, type Firewall, type RuleRef } from "./firewall.ts";
import { type FirewallRule, getProtocolNumbers, parseFirewallRule } from "./firewall-rule.ts";
import { parseCidr } from "./ipv4.ts";
import { parseCidr6 } from "./ipv6.ts";

/**
 * Returns the rules that match the newly allowed traffic; `any` if it is no longer denied by default. It compares rule with rule, so it may
 * name one whose traffic several others allowed together, but it never misses one.
 */
export function listOpenings(before: readonly Firewall[], after: readonly Firewall[], direction: Direction): string[] {
  const was = combineFirewalls(before, direction);
  const is = combineFirewalls(after, direction);
  if (describeFilter(is) === "nothing") return [];
  const isAllowed = (rule: string): boolean => is.layers.every(({ allow }) => isCovered(rule, allow));
  const isBlocked = (rule: string): boolean => isCovered(rule, is.deny) || is.layers.some(({ allow }) => !mayOverlap(rule, allow));
  const allowed = is.layers.length === 0 ? ["any"] : is.layers.flatMap(({ allow }) => allow.map(({ rule }) => rule));
  const widened = was.layers.flatMap((old) => {
    const isStillEnforced = is.layers.some(({ allow }) => allow.every(({ rule }) => isCovered(rule, old.allow)));
    const added = isStillEnforced ? [] : allowed.filter((rule) => !isCovered(rule, old.allow));
    // Of two layers, the narrower one says best what gets through.
    return added.some(isAllowed) ? added.filter(isAllowed) : added;
  });
  const opened = [...widened, ...was.deny.map(({ rule }) => rule)].filter((rule) => !isBlocked(rule));
  return opened.includes("any") ? ["any"] : [...new Set(opened)].toSorted();
}

function isCovered(rule: string, rules: readonly RuleRef[]): boolean {
  const inner = parseFirewallRule(rule)!;
  return rules.some((one) => one.rule === rule || covers(parseFirewallRule(one.rule)!, inner));
}

/** Ignores peers, because a label can stand for any address. */
function mayOverlap(rule: string, rules: readonly RuleRef[]): boolean {
  const a = parseFirewallRule(rule)!;
  return rules.some((one) => {
    const b = parseFirewallRule(one.rule)!;
    const hasCommonPort = a.ports === null || b.ports === null || (a.ports[0] <= b.ports[1] && b.ports[0] <= a.ports[1]);
    return hasCommonPort && (coversProtocol(a, b) || coversProtocol(b, a));
  });
}

function covers(outer: FirewallRule, inner: FirewallRule): boolean {
  const coversPorts =
    outer.ports === null || (inner.ports !== null && outer.ports[0] <= inner.ports[0] && inner.ports[1] <= outer.ports[1]);
  return coversPorts && coversProtocol(outer, inner) && coversPeer(outer.peer, inner.peer);
}

function coversProtocol(outer: FirewallRule, inner: FirewallRule): boolean {
  const numbers = getProtocolNumbers(outer.protocol);
  return numbers === null || (getProtocolNumbers(inner.protocol)?.every((number) => numbers.includes(number)) ?? false);
}

function coversPeer(outer: FirewallRule["peer"], inner: FirewallRule["peer"]): boolean {
  if (outer === null || inner === null) return outer === null;
  if ("label" in outer || "label" in inner) return "label" in outer && "label" in inner && outer.label.join("=") === inner.label.join("=");
  return [parseCidr, parseCidr6].some((parse) => {
    const range = parse(outer.block);
    const part = parse(inner.block);
    return range !== null && part !== null && range.first <= part.first && part.last <= range.last;
  });
}
