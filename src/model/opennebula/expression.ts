/** Converts a template's REQUIREMENTS and RANK. The grammar is the same as roost's, so only the names change. Pure. */
import { LOAD_VALUES, NODE_VALUES } from "../expression/check.ts";
import { maskPlaceholders } from "../vm/placeholders.ts";
import type { Catalog } from "./names.ts";
import { MAX_VALUE_LENGTH, type Section } from "./section.ts";
import type { Variables } from "./variables.ts";

const KEYS = { requirements: "REQUIREMENTS|SCHED_REQUIREMENTS", rank: "RANK|SCHED_RANK" };

/** OpenNebula counts CPU in percent of one CPU, and memory in KiB. */
const HOST_VALUES: readonly (readonly [RegExp, string])[] = [
  [/^(?:HOST)?NAME$/i, "name"],
  [/^ARCH$/i, "arch"],
  [/^MODELNAME$/i, "cpuModel"],
  [/^(?:TOTAL|MAX)_?CPU$/i, "(cpus * 100)"],
  [/^USED_?CPU$/i, "(cpus * cpuUsedPercent)"],
  [/^FREE_?CPU$/i, "(cpus * (100 - cpuUsedPercent))"],
  [/^(?:TOTAL|MAX)_?MEM(?:ORY)?$/i, "(memoryMib * 1024)"],
  [/^USED_?MEM(?:ORY)?$/i, "((memoryMib - measuredFreeMemoryMib) * 1024)"],
  [/^FREE_?MEM(?:ORY)?$/i, "(measuredFreeMemoryMib * 1024)"],
];

/** These names have no equivalent by themselves, so their whole comparison is converted. */
const COMPARED = ["ID", "CLUSTER_ID", "CLUSTER", "HYPERVISOR"];
const STRING = `"[^"]*"|'[^']*'`;
const TOKEN = new RegExp(String.raw`(${COMPARED.join("|")})\s*(!?=)=?\s*(${STRING}|\w+)|${STRING}|(?:label|probe)\.[\w.-]+|\w+`, "gi");
const ON_KVM = 'driver = "libvirt"';
const ON_XEN = 'hypervisor = "xen"';
const NEGATION = /!(?!=)/;

/** The attribute that is being converted. */
interface Source {
  text: string;
  refuse: (message: string) => undefined;
  warn: (message: string) => void;
}

export function convertExpression(
  template: Section,
  field: keyof typeof KEYS,
  variables: Variables,
  { hosts }: Catalog,
): string | undefined {
  const keys = KEYS[field];
  const text = variables.read(template, keys, field);
  if (text === undefined) return undefined;
  const source: Source = { text, refuse: (message) => template.refuse(keys, message), warn: (message) => template.warn(keys, message) };
  if (text.length > MAX_VALUE_LENGTH) return source.refuse(`expected at most ${MAX_VALUE_LENGTH} characters after substitution`);
  if (maskPlaceholders(text) !== text) return source.refuse("values that the VM gets later, such as $VMID, can be used only in CONTEXT");
  const converted = text.replaceAll(TOKEN, (token, name: string | undefined, operator: string, operand: string) => {
    if (name === undefined) return convertToken(token, field, source);
    const value = operand.replaceAll(/^["']|["']$/g, "");
    if (/^ID$/i.test(name)) return `name ${operator} "${findHostName(value, hosts, source)}"`;
    if (/^CLUSTER/i.test(name)) return dropClusterComparison(name, source);
    return /^(?:kvm|qemu)$/i.test(value) ? `driver ${operator} "libvirt"` : `hypervisor ${operator} "${value.toLowerCase()}"`;
  });
  return /^(?:true|[\s()|&])+$/.test(converted) ? undefined : converted;
}

/** @param requirements as `convertExpression` returns them */
export function requiresXen(requirements: string): boolean {
  return requirements.includes(ON_XEN) && !requirements.includes(ON_KVM) && !NEGATION.test(requirements);
}

/** Names that roost does not know are probe values, as in OpenNebula. */
function convertToken(token: string, field: keyof typeof KEYS, { refuse, warn }: Source): string {
  if (/^["'].*[*?[]/.test(token)) refuse(`wildcards are not supported in ${token.slice(0, 80)}; use a node label`);
  if (/^(?:["'\d]|true$|false$)|\./.test(token) || Object.hasOwn(NODE_VALUES, token) || Object.hasOwn(LOAD_VALUES, token)) return token;
  if (COMPARED.includes(token.toUpperCase())) refuse(`${token} can only be compared with = or !=`);
  if (/^RUNNING_VMS$/i.test(token)) {
    if (field === "rank") {
      warn("for RUNNING_VMS, roost counts the CPUs that a node's VMs have");
      return "usedCpus";
    }
    warn(`a node has ${token} only if a probe supplies it; without one, remove the comparison, or no node matches`);
  }
  return HOST_VALUES.find(([pattern]) => pattern.test(token))?.[1] ?? `probe.${token}`;
}

function findHostName(id: string, hosts: Catalog["hosts"], { refuse, warn }: Source): string {
  const host = hosts.find(({ peerId }) => String(peerId) === id);
  // The template may have been written for other hosts with the same numbers.
  if (host !== undefined) warn(`host ${id} is node ${host.name}`);
  else refuse(`host ${id.slice(0, 20)} not found; use an ID from \`roost onehost list\`, or compare NAME instead`);
  return host?.name ?? "";
}

function dropClusterComparison(name: string, { text, refuse, warn }: Source): string {
  // Negated, `true` would exclude every node.
  if (NEGATION.test(text)) refuse(`remove ${name}, because all nodes are in one cluster`);
  else warn(`every node matches ${name}, because all are in one cluster; to choose some of them, compare a label or the zone`);
  return "true";
}
