/** Forms about policies. */
import { writePolicy } from "../../base/definition.ts";
import { wholeNumber } from "../../base/whole-number.ts";
import type { CreatePolicyResponse__Output, Policy__Output } from "../../gen/roost/v1/policy.ts";
import { yamlOf } from "../definition.ts";
import { roost } from "../shell.ts";
import { names } from "../text.ts";
import { chosenBy, deletion, form, type Form, type FormField, listIn, pairTexts, question } from "./form.ts";

const FIELDS = {
  vms: { label: "VMs, by name or label", placeholder: "web1, web2, app=web", isNeeded: true, faults: /member|vms/ },
  rule: { label: "They", options: { must: "must", prefer: "should, if they can" } },
  where: {
    label: "Run",
    options: {
      "different-nodes": "on different nodes",
      "same-node": "on the same node",
      on: "on the nodes below",
      off: "not on the nodes below",
    },
    faults: /place/,
  },
  nodes: { label: "Nodes, by name or label", placeholder: "n1, rack=r1", faults: /node/ },
  zones: { label: "Or zones", placeholder: "east", faults: /zone/ },
  weight: { label: "Weight among wishes", value: "1" },
} as const satisfies Record<string, FormField>;

type Values = Record<keyof typeof FIELDS, string>;

function policyOf(name: string, { rule, where, ...texts }: Values) {
  const [vms, nodes] = [chosenBy("vms", texts.vms), chosenBy("nodes", texts.nodes)];
  return {
    name,
    rule: where === "off" ? `${rule}-not` : rule,
    ...(rule === "prefer" ? { weight: wholeNumber("weight", texts.weight, 0, 1_000_000) } : {}),
    place: where === "on" || where === "off" ? "" : where,
    members: vms.named,
    memberLabels: vms.labels,
    nodes: nodes.named,
    nodeLabels: nodes.labels,
    zones: listIn(texts.zones),
  };
}

function commandOf(verb: "create" | "update", policy: ReturnType<typeof policyOf>): string {
  const { name, rule, weight, place, members, memberLabels, nodes, nodeLabels, zones } = policy;
  return roost(["policy", verb, name], {
    rule,
    // An update keeps what is not said.
    vms: members.join() || (verb === "update" && ""),
    label: pairTexts(memberLabels),
    place: place || false,
    nodes: nodes.join() || false,
    nodeLabel: pairTexts(nodeLabels),
    zones: zones.join() || false,
    weight: weight?.toString(),
  });
}

function planOf({ policy, findings, violations }: CreatePolicyResponse__Output): string[] {
  return [
    `It is about ${names(policy?.vms ?? [], 6) || "no VM yet"}.`,
    ...findings.map(({ message }) => message),
    // The effects tell of rules that must hold.
    ...(policy?.rule.startsWith("prefer") === true ? violations : [])
      .slice(0, 5)
      .map(({ vm, node, wish }) => `${vm} is on ${node}, but ${wish}.`),
  ];
}

const ABOUT = "It holds whenever one of its VMs is started or moved.";

export function createPolicy(): Form {
  return form({
    title: "Make a policy",
    about: ABOUT,
    verb: "Make the policy",
    fields: { name: { label: "Name", placeholder: "web-apart", isNeeded: true }, ...FIELDS },
    call: (values) => ({ method: "POST", path: "/policies", body: { policy: policyOf(values.name, values) } }),
    command: (values) => commandOf("create", policyOf(values.name, values)),
    yaml: (values) => ({ command: "roost policy create --file -", text: yamlOf(writePolicy(policyOf(values.name, values))) }),
    plan: planOf,
  });
}

export function changePolicy(policy: Policy__Output): Form {
  const { id, name, rule, place } = policy;
  const now: Values = {
    vms: [...policy.members, ...pairTexts(policy.memberLabels)].join(", "),
    rule: rule.replace("-not", ""),
    where: place || (rule.endsWith("-not") ? "off" : "on"),
    nodes: [...policy.nodes, ...pairTexts(policy.nodeLabels)].join(", "),
    zones: policy.zones.join(", "),
    weight: String(policy.weight ?? 1),
  };
  const fields = Object.entries(FIELDS).map(([key, field]) => [key, { ...field, value: now[key as keyof Values] }]);
  return form<keyof Values>({
    title: `Change policy ${name}`,
    about: ABOUT,
    verb: "Change the policy",
    edits: true,
    fields: Object.fromEntries(fields) as Record<keyof Values, FormField>,
    call: (values) => ({ method: "PUT", path: `/policies/${id}`, body: { definition: policyOf(name, values) } }),
    command(values) {
      const wanted = policyOf(name, values);
      const losesLabels = pairTexts(policy.memberLabels).length > 0 && pairTexts(wanted.memberLabels).length === 0;
      return losesLabels ? "# roost policy update cannot take the last label from a policy." : commandOf("update", wanted);
    },
    plan: planOf,
  });
}

export function enablePolicy(name: string): Form {
  const call = { method: "POST", path: `/policies/${name}/enable`, body: {} };
  return { ...question(`Turn on ${name}`, ABOUT, call, ["policy", "enable", name]), plan: planOf };
}

export function disablePolicy(name: string): Form {
  const call = { method: "POST", path: `/policies/${name}/disable`, body: {} };
  return question(`Turn off ${name}`, "It stays, and has no effect until it is turned on.", call, ["policy", "disable", name]);
}

export function deletePolicy({ id, name }: Policy__Output): Form {
  return deletion(`policy ${name}`, "Its VMs stay where they are.", `/policies/${id}`, ["policy", "delete", name]);
}
