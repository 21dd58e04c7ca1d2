/** Forms about nodes, pools and policies. */
import { invalid } from "../../base/errors.ts";
import type { CreateTokenResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { CreatePolicyResponse__Output } from "../../gen/roost/v1/policy.ts";
import { isGone } from "../node-state.ts";
import { roost } from "../shell.ts";
import type { Node } from "../store.ts";
import { names } from "../text.ts";
import { editedPairs, form, type Form, listIn, pairsIn, pairTexts } from "./form.ts";

export function addNode(): Form {
  return form({
    title: "Add a node",
    about: "You get a token, with which one host can join within an hour.",
    verb: "Make the token",
    fields: {},
    call: () => ({ method: "POST", path: "/join-tokens", body: {} }),
    command: () => roost(["token", "create"]),
    shows: ({ token, warnings }: CreateTokenResponse__Output) => ({
      about: ["Install roost on the new host, and type “roost join” there. It asks for this token.", ...warnings].join(" "),
      text: token,
    }),
  });
}

export function changeNode(node: Node): Form {
  return form({
    title: `Zone and labels of ${node.name}`,
    about: "Policies and the requirements of VMs choose nodes by them.",
    verb: `Change ${node.name}`,
    fields: {
      zone: { label: "Zone", value: node.zone },
      labels: { label: "Labels", value: pairTexts(node.labels).join(", "), placeholder: "rack=r1, disk=ssd", faults: /label/i },
    },
    call({ zone, labels }) {
      const { set, removed } = editedPairs("labels", node.labels, labels);
      return { method: "PATCH", path: `/nodes/${node.id}`, body: { zone, setLabels: set, removeLabels: removed } };
    },
    command({ zone, labels }) {
      const { set, removed } = editedPairs("labels", node.labels, labels);
      return roost(["node", "set", node.name], { zone, label: [...pairTexts(set), ...removed.map((key) => `${key}-`)] });
    },
  });
}

export function fenceNode({ id, name }: Node): Form {
  return form({
    title: `Fence ${name}`,
    about: `Its VMs start elsewhere as soon as it is off. If you say that it is off while it still runs, they run twice and destroy their disks.`,
    verb: `Fence ${name}`,
    fields: { by: { label: "How", options: { device: "Its power device switches it off", word: "I have seen that the machine is off" } } },
    call: ({ by }) => ({ method: "POST", path: `/nodes/${id}/fence`, body: { confirmed: by === "word" } }),
    command: ({ by }) => roost(["node", "fence", name], { confirmed: by === "word" }),
  });
}

export function removeNode(node: Node): Form {
  const dead = isGone(node);
  return form({
    title: `Remove ${node.name}`,
    about: "It is removed for good. The host can only join again as a new node.",
    verb: `Remove ${node.name} for good`,
    fields: { name: { label: "Type its name", isNeeded: true } },
    call({ name }) {
      if (name !== node.name) throw invalid("name", `expected ${node.name}`);
      return { method: "DELETE", path: `/nodes/${node.id}?dead=${dead}` };
    },
    command: () => roost(["node", "remove", node.name], { dead }),
    leadsTo: () => "/nodes",
  });
}

export function createPool(): Form {
  return form({
    title: "Make a pool",
    about: "A folder that each host has. If all see the same files there (NFS), VMs can run again elsewhere when their node dies.",
    verb: "Make the pool",
    fields: {
      name: { label: "Name", placeholder: "vms", isNeeded: true },
      path: { label: "Folder", placeholder: "/srv/vms", isNeeded: true },
      files: { label: "Its files", options: { shared: "are the same on all nodes", own: "are each node's own" } },
    },
    call: ({ name, path, files }) => ({ method: "POST", path: "/pools", body: { name, path, kind: "dir", shared: files === "shared" } }),
    command: ({ name, path, files }) => roost(["pool", "create", name], { path, shared: files === "shared" }),
  });
}

/** `web1, tier=front` */
function chosenBy(field: string, text: string): { named: string[]; labels: Record<string, string> } {
  const all = listIn(text);
  return { named: all.filter((one) => !one.includes("=")), labels: pairsIn(field, all.filter((one) => one.includes("=")).join()) };
}

function policyOf({ name, rule, where, ...texts }: Record<"name" | "rule" | "where" | "vms" | "nodes", string>) {
  const [vms, nodes] = [chosenBy("vms", texts.vms), chosenBy("nodes", texts.nodes)];
  return {
    name,
    rule: where === "off" ? `${rule}-not` : rule,
    place: where === "on" || where === "off" ? "" : where,
    members: vms.named,
    memberLabels: vms.labels,
    nodes: nodes.named,
    nodeLabels: nodes.labels,
  };
}

export function createPolicy(): Form {
  return form({
    title: "Make a policy",
    about: "It holds whenever one of its VMs is started or moved.",
    verb: "Make the policy",
    fields: {
      name: { label: "Name", placeholder: "web-apart", isNeeded: true },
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
      nodes: { label: "Nodes, by name or label", placeholder: "n1, rack=r1", isWide: true, faults: /node/ },
    },
    call: (values) => ({ method: "POST", path: "/policies", body: { policy: policyOf(values) } }),
    command(values) {
      const { name, rule, place, members, memberLabels, nodes, nodeLabels } = policyOf(values);
      return roost(["policy", "create", name], {
        rule,
        vms: members.join() || false,
        label: pairTexts(memberLabels),
        place: place || false,
        nodes: nodes.join() || false,
        nodeLabel: pairTexts(nodeLabels),
      });
    },
    plan: ({ policy, findings, violations }: CreatePolicyResponse__Output) => [
      `It is about ${names(policy?.vms ?? [], 6) || "no VM yet"}.`,
      ...findings.map(({ message }) => message),
      ...violations.slice(0, 5).map(({ vm, node, wish }) => `${vm} is on ${node}, but ${wish}.`),
    ],
  });
}
