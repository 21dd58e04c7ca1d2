/** Forms about nodes. */
import type { CreateTokenResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { ListFencingResponse__Output } from "../../gen/roost/v1/node.ts";
import type { AdoptVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { read } from "../client/api.ts";
import { isNodeDown } from "../view-models/node-state.ts";
import { formatCommand } from "../format/shell-commands.ts";
import type { Node } from "../client/store.ts";
import { pluralize, formatMemory } from "../format/text.ts";
import { diffPairs, form, type Form, formatPairs, confirmForm } from "./form.ts";

export function addNode(): Form {
  return form({
    title: "Add a node",
    about: "You get a token, with which one host can join within an hour.",
    verb: "Make the token",
    fields: {
      zone: { label: "Zone" },
      voter: { label: "May vote", value: "auto", options: { auto: "Only if the cluster lacks voters", yes: "Yes", no: "No" } },
    },
    call: ({ zone, voter }) => ({
      method: "POST",
      path: "/join-tokens",
      body: { zone, ...(voter === "auto" ? {} : { voter: voter === "yes" }) },
    }),
    command: ({ zone, voter }) =>
      formatCommand(["token", "create"], { zone: zone !== "" && zone, voter: voter === "yes", "no-voter": voter === "no" }),
    plan: null,
    oneTimeSecret: ({ token, warnings }: CreateTokenResponse__Output) => ({
      about: ["Install roost on the new host, and type “roost join” there. It asks for this token.", ...warnings].join(" "),
      text: token,
    }),
  });
}

export function changeNode(node: Node): Form {
  const mayVote = node.nonVoter ? "no" : "yes";
  return form({
    title: `Zone and labels of ${node.name}`,
    about: "Policies and the requirements of VMs choose nodes by them.",
    verb: `Change ${node.name}`,
    edits: true,
    fields: {
      zone: { label: "Zone", value: node.zone },
      labels: { label: "Labels", value: formatPairs(node.labels).join(", "), placeholder: "rack=r1, disk=ssd", faults: /label/i },
      voter: { label: "May vote", value: mayVote, options: { yes: "Yes", no: "No" } },
    },
    call({ zone, labels, voter }) {
      const { set, removed } = diffPairs("labels", node.labels, labels);
      return {
        method: "PATCH",
        path: `/nodes/${node.id}`,
        body: { zone, setLabels: set, removeLabels: removed, ...(voter === mayVote ? {} : { voter: voter === "yes" }) },
      };
    },
    command({ zone, labels, voter }) {
      const { set, removed } = diffPairs("labels", node.labels, labels);
      return formatCommand(["node", "set", node.name], {
        zone,
        label: [...formatPairs(set), ...removed.map((key) => `${key}-`)],
        ...(voter === mayVote ? {} : { voter: voter === "yes", "no-voter": voter === "no" }),
      });
    },
  });
}

export function enableNode(name: string): Form {
  const call = { method: "POST", path: `/nodes/${name}/enable`, body: {} };
  return confirmForm(`Let ${name} take new VMs`, "VMs that wait may start there.", call, ["node", "enable", name]);
}

export function undrainNode(name: string): Form {
  const call = { method: "POST", path: `/nodes/${name}/undrain`, body: {} };
  return confirmForm(`Use ${name} again`, "Its drain ends. VMs that have left do not come back.", call, ["node", "undrain", name]);
}

export async function fenceNode({ id, name }: Node): Promise<Form> {
  const { nodes } = await read<ListFencingResponse__Output>("/fencing");
  const hasDevice = nodes.some(({ node, devices }) => node === name && devices.length > 0);
  const options = { ...(hasDevice ? { device: "Its power device switches it off" } : {}), word: "I have seen that the machine is off" };
  return form({
    title: `Fence ${name}`,
    about: `Its VMs start elsewhere as soon as it is off. If you say that it is off while it still runs, they run twice and destroy their disks.`,
    verb: `Fence ${name}`,
    isFinal: true,
    confirms: name,
    fields: { by: { label: "How", options, isWide: true } },
    call: ({ by }) => ({ method: "POST", path: `/nodes/${id}/fence`, body: { confirmed: by === "word" } }),
    command: ({ by }) => formatCommand(["node", "fence", name], { confirmed: by === "word" }),
  });
}

export function removeNode(node: Node): Form {
  const dead = isNodeDown(node);
  const options = { kept: "Only if no VM loses anything", lost: "I have seen that the machine is off: give up what only it has" };
  return {
    title: `Remove ${node.name}`,
    about: "It is removed for good. The host can only join again as a new node.",
    verb: `Remove ${node.name} for good`,
    isFinal: true,
    confirms: node.name,
    fields: dead ? { vms: { label: "How", options, isWide: true } } : {},
    call: ({ vms }) => ({ method: "DELETE", path: `/nodes/${node.id}?dead=${dead}&confirmed=${vms === "lost"}` }),
    command: ({ vms }) => formatCommand(["node", "remove", node.name], { dead, confirmed: vms === "lost" }),
    redirectTo: () => "/nodes",
  };
}

/** @param domain the name that a foreign VM has in the node's libvirt */
export function adoptVm(node: Node, domain: string): Form {
  return form({
    title: `Adopt ${domain}`,
    about: "It becomes a VM of the cluster, and keeps its disks where they are. It has to be off.",
    verb: `Adopt ${domain}`,
    fields: { name: { label: "Its name in the cluster", value: domain.toLowerCase(), isNeeded: true } },
    call: ({ name }) => ({ method: "POST", path: `/nodes/${node.id}/adopt`, body: { domain, name } }),
    command: ({ name }) => formatCommand(["vm", "adopt", domain], { node: node.name, name }),
    plan({ vm, notes }: AdoptVmResponse__Output) {
      const { cpus = 0, memoryMib = 0, disks = [] } = vm?.definition ?? {};
      return [`It has ${pluralize(cpus, "CPU")}, ${formatMemory(memoryMib)} and ${pluralize(disks.length, "disk")}.`, ...notes];
    },
    redirectTo: ({ name }) => `/vms?q=${encodeURIComponent(name)}`,
  });
}
