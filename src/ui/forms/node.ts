/** Forms for adding, changing and removing nodes. */
import { formatMib } from "../../base/units.ts";
import { formatCount } from "../../base/text/words.ts";
import type { CreateTokenResponse__Output, RebootClusterResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { DrainNodeResponse__Output, ListFencingResponse__Output } from "../../gen/roost/v1/node.ts";
import type { AdoptVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { listRebootPlan } from "../../model/cluster/reboot-text.ts";
import { CONSENT_NAMES, explainCosts } from "../../model/disruption/cost.ts";
import { read } from "../client/api.ts";
import { describeDrain, isNodeDown } from "../view-models/node-state.ts";
import { listNodeLabels } from "../view-models/labels.ts";
import { formatCommand } from "../format/shell-commands.ts";
import type { Node } from "../client/store.ts";
import { createConsentFields, listAccepted } from "./consents.ts";
import { confirmForm, form, type Form, post } from "./form.ts";
import { diffPairs, encodePairs, listPairs } from "./pairs.ts";
import { listPageNotes } from "../../model/features.ts";

export function addNode(): Form {
  return form({
    title: "Add node",
    about: "Create a join token for the new host. It can be used once and expires after an hour.",
    verb: "Create token",
    fields: {
      zone: { label: "Zone" },
      voter: { label: "Can be a voter", value: "auto", options: { auto: "Only if more voters are needed", yes: "Yes", no: "No" } },
    },
    call: ({ zone, voter }) => post("/join-tokens", { zone, ...(voter === "auto" ? {} : { voter: voter === "yes" }) }),
    command: ({ zone, voter }) =>
      formatCommand(["token", "create"], { zone: zone !== "" && zone, voter: voter === "yes", "no-voter": voter === "no" }),
    plan: null,
    oneTimeResult: ({ token, warnings }: CreateTokenResponse__Output) => ({
      about: ["Install roost on the new host, run `roost join`, and paste this token when prompted.", ...warnings].join(" "),
      text: token,
    }),
  });
}

export function changeNode(node: Node): Form {
  const mayVote = node.nonVoter ? "no" : "yes";
  return form({
    title: `Edit ${node.name}`,
    about: "Placement policies and VM requirements select nodes by zone and labels.",
    verb: "Save changes",
    edits: true,
    fields: {
      zone: { label: "Zone", value: node.zone },
      labels: {
        label: "Labels",
        value: encodePairs(Object.entries(node.labels)),
        list: { of: "pairs", noun: "label", options: listNodeLabels() },
        faults: /label/i,
      },
      voter: { label: "Can be a voter", value: mayVote, options: { yes: "Yes", no: "No" } },
    },
    call({ zone, labels, voter }) {
      const { set, removed } = diffPairs("labels", node.labels, labels);
      return {
        method: "PATCH",
        path: `/nodes/${node.id}`,
        body: {
          ...(zone !== node.zone && { zone }),
          setLabels: set,
          removeLabels: removed,
          ...(voter === mayVote ? {} : { voter: voter === "yes" }),
        },
      };
    },
    command({ zone, labels, voter }) {
      const { set, removed } = diffPairs("labels", node.labels, labels);
      return formatCommand(["node", "set", node.name], {
        zone: zone !== node.zone && zone,
        label: [...listPairs(set), ...removed.map((key) => `${key}-`)],
        ...(voter === mayVote ? {} : { voter: voter === "yes", "no-voter": voter === "no" }),
      });
    },
  });
}

/** What a form's values allow a drain or a rolling reboot to do. They are the same in the API and in the CLI. */
function readConsents(values: Record<string, string>): { allowRestart: boolean; accept: string[] } {
  return { allowRestart: values["stuck"] === "restart", accept: listAccepted(values) };
}

export function drainNode(name: string, allowRestart: boolean): Form {
  const causes = CONSENT_NAMES.filter((cause) => cause !== "no-return" && cause !== "unmanaged-vm");
  const options = { wait: "Leave them running on this node", restart: "Shut them down and restart them on other nodes" };
  return form({
    title: `Drain ${name}`,
    about: "Migrates all VMs to other nodes, then puts the node in maintenance. It accepts no VMs until you return it to service.",
    isFinal: true,
    fields: {
      stuck: {
        label: "VMs that cannot be live-migrated",
        value: allowRestart ? "restart" : "wait",
        options,
        isWide: true,
        flags: ["allow-restart"],
      },
      ...createConsentFields(causes),
    },
    advanced: causes,
    call: (values) => post(`/nodes/${name}/drain`, readConsents(values)),
    command: (values) => formatCommand(["node", "drain", name], readConsents(values)),
    plan: ({ steps, costs }: DrainNodeResponse__Output) => [
      describeDrain(steps),
      ...explainCosts([...steps.flatMap((step) => step.costs), ...costs]).map((sentence) => `${sentence}.`),
    ],
  });
}

export async function fenceNode({ id, name }: Node): Promise<Form> {
  const { nodes } = await read<ListFencingResponse__Output>("/fencing");
  const hasDevice = nodes.some(({ node, devices }) => node === name && devices.length > 0);
  const options = {
    ...(hasDevice ? { device: "Power it off with its fence device" } : {}),
    confirmed: "I have confirmed that the host is powered off",
  };
  return form({
    title: `Fence ${name}`,
    about:
      "Its VMs restart on other nodes as soon as the host is off. If you confirm while the host is still running, each VM will run on two nodes at once and corrupt its disks.",
    isFinal: true,
    confirms: name,
    fields: {
      by: {
        label: "Method",
        options,
        isWide: true,
        flags: ["confirmed"],
        ...(hasDevice && { help: listPageNotes("how-to/ha#fencing").join(" ") }),
      },
    },
    call: ({ by }) => post(`/nodes/${id}/fence`, { confirmed: by === "confirmed" }),
    command: ({ by }) => formatCommand(["node", "fence", name], { confirmed: by === "confirmed" }),
  });
}

export function removeNode(node: Node): Form {
  const dead = isNodeDown(node);
  const options = { kept: "Remove the node only if no VM would lose data", lost: "The host is powered off: discard its local disks" };
  const keepField = {
    label: "Keep its cluster storage disks for a reinstalled host",
    isCheckbox: true,
    isWide: true,
    // It needs the confirmation that also gives up the local disks.
    isShown: ({ vms }: Record<string, string>) => vms === "lost",
  } as const;
  const toFlags = (vms?: string, keep?: string) => ({ dead, confirmed: vms === "lost", keepDisks: keep === "true" });
  return {
    title: `Remove ${node.name}`,
    about: "This cannot be undone. The host can rejoin only as a new node.",
    verb: `Remove ${node.name} permanently`,
    isFinal: true,
    confirms: node.name,
    fields: dead
      ? {
          vms: { label: "VMs and disks on this node", options, isWide: true, flags: ["confirmed"] },
          keep: { ...keepField, flags: ["keep-disks"] },
        }
      : {},
    call: ({ vms, keep }) => ({
      method: "DELETE",
      path: `/nodes/${node.id}?dead=${dead}&confirmed=${toFlags(vms, keep).confirmed}&keepDisks=${keep === "true"}`,
    }),
    command: ({ vms, keep }) => formatCommand(["node", "delete", node.name], toFlags(vms, keep)),
    redirectTo: () => "/nodes",
  };
}

/** @param domain the unmanaged VM's name in libvirt */
export function adoptVm(node: Node, domain: string): Form {
  return form({
    title: `Adopt ${domain}`,
    about: "The cluster will manage this libvirt VM from now on. Its disks stay where they are. The VM must be stopped.",
    fields: { name: { label: "Name", value: domain.toLowerCase(), isNeeded: true } },
    call: ({ name }) => post(`/nodes/${node.id}/adopt`, { domain, name }),
    command: ({ name }) => formatCommand(["vm", "adopt", domain], { node: node.name, name }),
    plan({ vm, notes }: AdoptVmResponse__Output) {
      if (!vm?.definition) return notes;
      const { cpus, memoryMib, disks } = vm.definition;
      return [
        `The VM has ${formatCount(cpus, "CPU")}, ${formatMib(memoryMib)} of memory and ${formatCount(disks.length, "disk")}.`,
        ...notes,
      ];
    },
    redirectTo: ({ name }) => `/vms?q=${encodeURIComponent(name)}`,
  });
}

export function rebootCluster(): Form {
  const options = { stop: "Do not start the rolling reboot", restart: "Shut them down and restart them on other nodes" };
  return form({
    title: "Reboot all hosts",
    about: "Drains each node, runs its update hook, reboots it, and migrates its VMs back. It stops at the first problem.",
    isFinal: true,
    fields: {
      stuck: { label: "VMs that cannot be live-migrated", options, isWide: true, flags: ["allow-restart"] },
      ...createConsentFields(CONSENT_NAMES),
    },
    advanced: CONSENT_NAMES,
    call: (values) => post("/cluster/reboot", readConsents(values)),
    command: (values) => formatCommand(["cluster", "reboot"], readConsents(values)),
    plan: ({ plan }: RebootClusterResponse__Output) => listRebootPlan(plan).map((line) => `${line.trim()}.`),
  });
}

export function resumeReboot(): Form {
  const options = { stop: "As before", restart: "Shut them down and restart them on other nodes" };
  return form({
    title: "Resume reboot",
    about: "Repeats the step that failed. What you accept here holds for the rest of the rolling reboot.",
    fields: { stuck: { label: "VMs that cannot be live-migrated", options, isWide: true }, ...createConsentFields(CONSENT_NAMES) },
    advanced: ["stuck", ...CONSENT_NAMES],
    call: (values) => post("/cluster/reboot/resume", readConsents(values)),
    command: (values) => formatCommand(["cluster", "reboot"], { resume: true, ...readConsents(values) }),
  });
}

export function cancelReboot(): Form {
  const about = "No further hosts are rebooted. One that is updating or rebooting stays in maintenance.";
  return confirmForm("Cancel reboot", about, post("/cluster/reboot/cancel"), ["cluster", "reboot"], { cancel: true });
}

export function shutDownCluster(): Form {
  const options = { on: "Leave them on", off: "Power them off" };
  return form({
    title: "Shut down cluster",
    about:
      "Shuts down all VMs in the reverse of their start order, and then the agents, which serve this page. The VMs start again when the hosts boot.",
    isFinal: true,
    fields: { hosts: { label: "Hosts", options, isWide: true, flags: ["poweroff"] } },
    call: ({ hosts }) => post("/cluster/shutdown", { powerOff: hosts === "off" }),
    command: ({ hosts }) => formatCommand(["cluster", "shutdown"], { poweroff: hosts === "off" }),
  });
}
