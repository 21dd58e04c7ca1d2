/** Forms for a VM's settings, its storage and its guest. */
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { read } from "../client/api.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import type { Vm } from "../client/store.ts";
import { hasOpenNvram, isOwnDiskMessage } from "../../model/volume/own-disk.ts";
import { listVmLabels } from "../view-models/labels.ts";
import { getNextDefinition, isCd, RESTART_POLICIES } from "../view-models/vm-hardware.ts";
import { choices, describePools, form, type Form, type FormField, post } from "./form.ts";
import { diffPairs, encodePairs, listPairs } from "./pairs.ts";
import { buildVmFieldInputs, updateForm } from "./vm-update.ts";
import { formatReplicaAge } from "../../model/replica/status.ts";
import type { ExecGuestResponse__Output } from "../../gen/roost/v1/guest.ts";
import { shellQuote } from "../../base/text/shell-quote.ts";
import { parseDurationOption } from "../../base/text/option-values.ts";

export function changeVm(vm: Vm): Form {
  const { ha, labels, description, restart, clouds } = getNextDefinition(vm);
  const fields: Record<string, FormField> = {
    name: { label: "Name", value: vm.name, isNeeded: true },
    description: { label: "Description", value: description, lines: 2, isWide: true },
    labels: {
      label: "Labels",
      value: encodePairs(Object.entries(labels)),
      list: { of: "pairs", noun: "label", options: listVmLabels() },
      faults: /label/,
    },
    restart: { label: "Automatic restart", value: restart || "on-failure", options: RESTART_POLICIES },
    ha: {
      label: "High availability (HA)",
      value: ha?.enabled === true ? "on" : ha?.enabled === false ? "off" : "auto",
      options: { auto: "On if all disks are shared or replicated", on: "On", off: "Off" },
      help: "Restarts the VM on another node if its node fails",
    },
    priority: {
      label: "Restart priority",
      value: String(ha?.priority ?? 0),
      help: "After a node failure, VMs with a higher number restart first",
    },
    ...buildVmFieldInputs(vm, "start"),
    ...buildVmFieldInputs(vm, "backups"),
    ...buildVmFieldInputs(vm, "guest"),
    maxLoss: {
      label: "Maximum data loss",
      value: ha?.maxLoss ?? "",
      placeholder: "Not replicated",
      help: "A duration such as 5m. Replicates local disks to a second node",
      faults: /max-loss/,
    },
    replicaNode: { label: "Replica node", picks: "nodes", value: ha?.replicaNode ?? "", placeholder: "Automatic", faults: /replica-node/ },
    cloud: {
      label: "Allowed clouds",
      value: clouds.join(", "),
      picks: "clouds",
      list: { of: "names", noun: "cloud", options: ["any"] },
      help: "Used if no host fits",
      faults: /clouds/,
    },
  };
  const about = "To change CPUs, memory, disks or NICs, use the Hardware tab.";
  const parts = { title: `Edit ${vm.name}`, about, verb: "Save changes", edits: true, fields } as const;
  return updateForm(vm, parts, (_values, { labels: text, cloud, ...rest }) => {
    const plain = { ...rest, ...(cloud !== undefined && { cloud: cloud.match(/[^\s,]+/g) ?? ["none"] }) } as typeof rest;
    if (plain["maxLoss"] === "") plain["maxLoss"] = "off";
    if (plain["replicaNode"] === "") plain["replicaNode"] = "auto";
    if (text === undefined) return plain;
    const { set, removed } = diffPairs("labels", labels, text);
    return { ...plain, label: listPairs(set), removeLabel: removed };
  });
}

export function captureImage(vm: Vm): Form {
  return form({
    title: `Create an image from ${vm.name}`,
    about: "Copies the VM's first disk to an image that you can create new VMs from.",
    verb: "Create image",
    fields: { name: { label: "Image name", isNeeded: true }, forAll: { label: "Share it with all VDCs", isCheckbox: true } },
    call: ({ name, forAll }) => post("/images/capture", { name, vm: vm.id, allVdcs: forAll === "true" }),
    command: ({ name, forAll }) => formatCommand(["image", "import", name], { fromVm: vm.name, forAll: forAll === "true" }),
    redirectTo: () => "/images",
  });
}

export function replaceDisk(vm: Vm, lostTarget = ""): Form {
  const disks = (vm.definition?.disks ?? []).filter((disk) => !isCd(disk) && isOwnDiskMessage(disk));
  return form({
    title: `Replace a lost disk on ${vm.name}`,
    about:
      "Use this only if the disk's file is lost and you have no backup. The disk is recreated without its data the next time the VM starts.",
    verb: "Replace disk",
    isFinal: true,
    confirms: vm.name,
    fields: { disk: { label: "Disk", options: choices([lostTarget, ...disks.map(({ target }) => target)]), isNeeded: true } },
    call: ({ disk }) => post(`/vms/${vm.id}/replace-disks`, { disks: [disk] }),
    command: ({ disk }) => formatCommand(["vm", "replace-disk", vm.name, disk]),
  });
}

export function failOverVm(vm: Vm): Form {
  if (vm.replica === null) return failOverHeldVm(vm);
  const age = formatReplicaAge(vm.replica, Date.now());
  return form({
    title: `Fail over ${vm.name} to its replica`,
    about: `The VM loses the last ${age} of writes. Its old disks are kept in the trash. If you wait for its node instead, it loses nothing.`,
    verb: "Fail over",
    isFinal: true,
    fields: { acceptLoss: { label: "Even if it loses more than its maximum data loss", isCheckbox: true, isWide: true } },
    call: ({ acceptLoss }) => post(`/vms/${vm.id}/failover`, { acceptLoss: acceptLoss === "true" }),
    command: ({ acceptLoss }) => formatCommand(["vm", "failover", vm.name], { acceptLoss: acceptLoss === "true", yes: true }),
  });
}

function failOverHeldVm(vm: Vm): Form {
  return form({
    title: `Fail over ${vm.name}`,
    about: `The VM restarts as soon as another node can run it. If you wait for ${vm.node} instead, it may resume without a restart.`,
    verb: "Fail over",
    isFinal: true,
    fields: {},
    call: () => post(`/vms/${vm.id}/failover`, {}),
    command: () => formatCommand(["vm", "failover", vm.name], { yes: true }),
  });
}

export async function moveDisks(vm: Vm): Promise<Form> {
  const { pools } = await read<ListPoolsResponse__Output>("/pools");
  const movable = (vm.definition?.disks ?? []).filter((disk) => isOwnDiskMessage(disk) || !disk.readonly);
  const ownsAll = movable.every(isOwnDiskMessage);
  const others = pools.filter(({ name }) => !ownsAll || movable.some(({ pool }) => pool !== name));
  const options = describePools(others.toSorted((a, b) => Number(b.shared) - Number(a.shared)));
  const labels = movable.map((disk) => [disk.target, `${disk.target} (${isOwnDiskMessage(disk) ? `in ${disk.pool}` : "used in place"})`]);
  const disks = { "": ownsAll ? "All disks" : "All its own disks", ...Object.fromEntries(labels) };
  const originals = `original files move to the trash${ownsAll ? "" : ", except those that it uses in place"}`;
  const nvram = hasOpenNvram(vm) ? " Its UEFI or TPM state moves only while it is stopped." : "";
  return form({
    title: `Move the disks of ${vm.name}`,
    about:
      vm.desired === "on"
        ? `The VM keeps running, apart from a brief pause when it switches to the copies. Then the ${originals}.${nvram}`
        : `The VM must stay stopped during the move. Once all copies are verified, the ${originals}.`,
    verb: "Move disks",
    fields: { pool: { label: "Target pool", options, isNeeded: true, isWide: true }, disk: { label: "Disk", options: disks, value: "" } },
    call: ({ pool, disk }) => post(`/vms/${vm.id}/move-disks`, { pool, ...(disk !== "" && { disks: [disk] }) }),
    command: ({ pool, disk }) => formatCommand(["vm", "move-disks", vm.name], { pool, disk: disk === "" ? undefined : disk }),
  });
}

function accountField(vm: Vm): FormField {
  return { label: "Guest user", value: vm.definition?.context?.user ?? "", placeholder: "root", isNeeded: true };
}

export function setGuestPassword(vm: Vm): Form {
  return form({
    title: `Set a guest password in ${vm.name}`,
    about: "Requires the QEMU guest agent. The cluster does not store the password.",
    verb: "Set password",
    fields: {
      user: { ...accountField(vm), isWide: true },
      password: { label: "New password", isSecret: true, isRepeated: true, isNeeded: true },
    },
    call: (body) => post(`/vms/${vm.id}/password`, body),
    command: ({ user }) => formatCommand(["vm", "password", vm.name], { login: user }),
    plan: null,
  });
}

export function execGuest(vm: Vm): Form {
  return form({
    title: `Run a command in ${vm.name}`,
    about:
      "Requires the QEMU guest agent. The command runs as root with /bin/sh, or as SYSTEM with PowerShell, and is recorded in the audit log.",
    verb: "Run command",
    fields: {
      command: { label: "Command", placeholder: "df -h", isNeeded: true, isWide: true },
      stdin: { label: "Standard input (optional)", lines: 3, isSecret: true, isWide: true, help: "Not recorded in the audit log" },
      timeLimit: { label: "Time limit", options: { "1m": "1 minute", "5m": "5 minutes", "1h": "1 hour" } },
    },
    call: ({ command, stdin, timeLimit }) =>
      post(`/vms/${vm.id}/exec`, {
        command: [command],
        shell: true,
        ...(stdin !== "" && { stdin: new TextEncoder().encode(stdin).toBase64() }),
        timeLimitMs: parseDurationOption("timeLimit", timeLimit),
      }),
    command: ({ command, stdin, timeLimit }) =>
      `${formatCommand(["vm", "exec", vm.name], { shell: true, timeLimit })} -- ${shellQuote(command)}${stdin === "" ? "" : " < FILE"}`,
    plan: null,
    oneTimeResult: describeExecResult,
  });
}

/** In JSON, the output is Base64. */
type ExecResult = Omit<ExecGuestResponse__Output, "stdout" | "stderr"> & Record<"stdout" | "stderr", string>;

function describeExecResult({ exitCode, stdout, stderr, timedOut, truncated }: ExecResult): { about: string; text: string } {
  const decode = (base64: string): string => new TextDecoder().decode(Uint8Array.fromBase64(base64));
  const ending = timedOut ? "The command was killed at its time limit." : `The command ended with exit code ${exitCode}.`;
  const text = [stdout, stderr].map((one) => decode(one).trimEnd()).filter((one) => one !== "");
  return { about: truncated ? `${ending} Its output was cut off.` : ending, text: text.join("\n") || "(no output)" };
}

export function changeGuestKey(vm: Vm): Form {
  return form({
    title: `Add or remove an SSH key in ${vm.name}`,
    about: "Requires the QEMU guest agent. The change takes effect immediately.",
    verb: "Update SSH keys",
    fields: {
      user: accountField(vm),
      does: { label: "Action", options: { add: "Add key", remove: "Remove key" } },
      key: { label: "Public key", placeholder: "ssh-ed25519 AAAA… ada@laptop", isNeeded: true, isWide: true, faults: /key/i },
    },
    call: ({ user, does, key }) => post(`/vms/${vm.id}/keys`, { user, sshKeys: [key], remove: does === "remove" }),
    command: ({ user, does, key }) =>
      withInput(formatCommand(["vm", "keys", vm.name, "-"], { login: user, remove: does === "remove" }), `${key}\n`),
    plan: null,
  });
}
