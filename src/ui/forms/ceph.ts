/** Forms that set up the cluster storage and change its disks. */
import { invalid } from "../../base/errors.ts";
import { formatBytes, parseBytes } from "../../base/units.ts";
import type {
  GetStorageResponse__Output,
  HostDisk__Output,
  InitStorageResponse__Output,
  ListHostDisksResponse__Output,
  RecoverStorageResponse__Output,
  StorageDisk__Output,
  StorageProblem__Output,
} from "../../gen/roost/v1/cluster_storage.ts";
import { DEFAULT_REPLICAS } from "../../model/pool/storage-policy.ts";
import { read, send } from "../client/api.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatNames } from "../format/text.ts";
import { choices, deleteForm, type Form, type FormField, listHostNames, post } from "./form.ts";

type Texts = Record<string, string>;

const ERASE = "erase";
async function listCandidates(node = ""): Promise<HostDisk__Output[]> {
  const { disks } = await send<ListHostDisksResponse__Output>("GET", `/cluster-storage/host-disks?node=${encodeURIComponent(node)}`);
  return disks.filter(({ state }) => state === "available" || state === "has-data");
}

function describeCandidate({ device, sizeBytes, rotational, model }: HostDisk__Output): string {
  return [device, formatBytes(sizeBytes), rotational ? "HDD" : "SSD", model].filter(Boolean).join(", ");
}

/** Asks for a typed confirmation if, and only if, a selected disk has data. */
function askToErase(listSelected: (texts: Texts) => HostDisk__Output[]) {
  const isShown = (texts: Texts): boolean => listSelected(texts).some(({ state }) => state === "has-data");
  const field: FormField = {
    label: `Type ${ERASE} to confirm`,
    help: "the data on the selected disks will be lost",
    isNeeded: true,
    isShown,
  };
  const wipes = (texts: Texts): boolean => {
    if (isShown(texts) && texts[ERASE] !== ERASE) throw invalid(ERASE, `expected the word ${ERASE}`);
    return isShown(texts);
  };
  return { field, wipes };
}

/** A checkbox for each disk, or the size of a file. */
function chooseDisks(candidates: readonly HostDisk__Output[], { preselects }: { preselects: boolean }) {
  const usesFiles = (texts: Texts): boolean => texts["source"] === "files";
  const getKey = ({ node, device }: HostDisk__Output): string => `${node}${device.replaceAll(/\W/g, "-")}`;
  const listSelected = (texts: Texts) => (usesFiles(texts) ? [] : candidates.filter((disk) => texts[getKey(disk)] === "true"));
  const erase = askToErase(listSelected);
  const empty = candidates.filter(({ state, reason }) => state === "available" && reason === "");
  const usesSsds = new Set(empty.flatMap(({ node, rotational }) => (rotational ? [] : node))).size >= DEFAULT_REPLICAS;
  const toCheckbox = (disk: HostDisk__Output): FormField => ({
    label: `${disk.node}: ${describeCandidate(disk)}`,
    value: String(preselects && empty.includes(disk) && disk.rotational !== usesSsds),
    isCheckbox: true,
    ...(disk.reason !== "" && { help: disk.reason }),
    isShown: (texts) => !usesFiles(texts),
  });
  const fields: Record<string, FormField> = {
    source: {
      label: "Store data on",
      options: { disks: "Disks", files: "Files, for a trial" },
      ...(candidates.length === 0 && { help: "no unused disk was found" }),
    },
    size: { label: "File size", value: "4GiB", isNeeded: true, isSize: true, faults: /size/i, isShown: usesFiles },
    ...Object.fromEntries(candidates.map((disk) => [getKey(disk), toCheckbox(disk)])),
    [ERASE]: erase.field,
  };
  const toBody = (texts: Texts): object => {
    if (usesFiles(texts)) {
      const size = parseBytes(texts["size"] ?? "");
      if (!size.ok) throw invalid("size", `expected ${size.expected}`);
      return { fileSizeBytes: size.value };
    }
    // The API takes an empty list to mean all disks.
    if (listSelected(texts).length === 0) throw invalid("source", "select the disks to use");
    return { disks: listSelected(texts).map(({ node, stablePath }) => ({ node, device: stablePath })), wipe: erase.wipes(texts) };
  };
  const toFlags = (texts: Texts) => ({
    disk: listSelected(texts).map(({ node, stablePath }) => `${node}:${stablePath}`),
    wipe: erase.wipes(texts),
    fileSize: usesFiles(texts) && texts["size"],
  });
  return { fields, usesFiles, toBody, toFlags };
}

/** Problems that only differ in their node share a line. */
function describeProblems(problems: readonly StorageProblem__Output[]): string[] {
  const groups = Map.groupBy(problems, ({ message, hint }) => [message, hint].filter(Boolean).join("; "));
  return [...groups].map(([text, group]) => (group[0]?.node ? `on ${formatNames(group.map(({ node }) => node))}: ${text}` : text));
}

const PLAN: Pick<Form, "isFinal" | "plan" | "warnings" | "blockers" | "pin"> = {
  isFinal: true,
  plan: ({ plan }: InitStorageResponse__Output) =>
    [...Map.groupBy(plan?.disks ?? [], ({ node }) => node)].map(([node, disks]) => {
      const names = disks.map(({ device, state }) => `${device || "a file"}${state === "has-data" ? " (erasing its data)" : ""}`);
      return `${node} would use ${formatNames(names, 6)}: ${formatBytes(disks.reduce((total, { sizeBytes }) => total + sizeBytes, 0))}.`;
    }),
  warnings: ({ plan }: InitStorageResponse__Output) => describeProblems(plan?.problems.filter(({ blocking }) => !blocking) ?? []),
  blockers: ({ plan }: InitStorageResponse__Output) => describeProblems(plan?.problems.filter(({ blocking }) => blocking) ?? []),
  pin: ({ plan }: InitStorageResponse__Output) => ({ planId: plan?.id }),
};

export async function initStorage(): Promise<Form> {
  const { fields, toBody, toFlags } = chooseDisks(await listCandidates(), { preselects: true });
  return {
    ...PLAN,
    title: "Set up cluster storage",
    about: "Formats the selected disks and creates the pool `cluster`, which becomes the default for new VMs.",
    fields: {
      ...fields,
      network: {
        label: "Storage network (optional)",
        placeholder: "10.1.0.0/24",
        help: "a separate subnet for storage traffic; every host needs an address in it",
        isWide: true,
      },
    },
    call: (texts) => post("/cluster-storage", { ...toBody(texts), network: texts["network"] }),
    command: (texts) => formatCommand(["storage", "init"], { ...toFlags(texts), network: texts["network"] || false }),
    redirectTo: () => "/cluster-storage",
  };
}

export function deleteStorage(): Form {
  return deleteForm(
    "cluster storage",
    "Its pool must be empty. Its daemons stop. Its disks and files are not erased.",
    "/cluster-storage",
    ["storage", "delete"],
  );
}

export async function addStorageDisk(node = ""): Promise<Form> {
  const [candidates, { storage }] = await Promise.all([listCandidates(node), read<GetStorageResponse__Output>("/cluster-storage")]);
  const { fields, usesFiles, toBody, toFlags } = chooseDisks(candidates, { preselects: false });
  const hosts = node === "" ? listHostNames() : [node];
  const isTrial = storage?.disks.every(({ device }) => device === "") === true;
  return {
    ...PLAN,
    title: node === "" ? "Add disks" : `Add disks on ${node}`,
    about: "Formats the selected disks and rebalances the data onto them. VMs keep running.",
    verb: "Add disks",
    typed: isTrial ? { source: "files" } : {},
    fields: { ...fields, node: { label: "Node", options: choices(hosts), isShown: usesFiles } },
    call: (texts) => post("/cluster-storage/disks", { ...toBody(texts), nodes: usesFiles(texts) ? [texts["node"]] : [] }),
    command: (texts) => formatCommand(["storage", "disk", "add", ...(usesFiles(texts) ? [texts["node"] ?? ""] : [])], toFlags(texts)),
  };
}

export function rotateStorageKeys(): Form {
  return {
    title: "Rotate keys",
    about: "Replaces all keys of the cluster storage. VMs keep running.",
    isFinal: true,
    fields: {},
    call: () => post("/cluster-storage/rotate-keys", {}),
    command: () => formatCommand(["storage", "rotate-keys"]),
    plan: () => ["The monitors would restart together, and then the disks' daemons, one node at a time."],
  };
}

function hasFailed({ state }: StorageDisk__Output): boolean {
  return state === "down" || state === "unknown" || state === "removing";
}

function describeMove(disk: StorageDisk__Output): string {
  return hasFailed(disk)
    ? "Its replicas would be rebuilt from the other nodes."
    : `It would stay in service until its ${formatBytes(disk.usedBytes)} of data have been copied.`;
}

export async function replaceStorageDisk(disk: StorageDisk__Output): Promise<Form> {
  const { id, node, osd, device: oldDevice } = disk;
  const candidates = await listCandidates(node);
  const erase = askToErase(({ device }) => candidates.filter(({ stablePath }) => stablePath === device));
  const options = {
    "":
      oldDevice === "" ? "A new file of the same size" : candidates.length === 0 ? `No unused disk was found on ${node}` : "Select a disk",
    ...Object.fromEntries(candidates.map((one) => [one.stablePath, [describeCandidate(one), one.reason].filter(Boolean).join(": ")])),
  };
  const name = `${osd || oldDevice} on ${node}`;
  return {
    title: `Replace ${name}`,
    about: "Install the new disk in the same node first. VMs keep running. You can pull the old disk once the task is done.",
    verb: "Replace disk",
    isFinal: true,
    fields: {
      device: { label: "New disk", options, isWide: true, ...(oldDevice !== "" && { isNeeded: true }) },
      [ERASE]: erase.field,
    },
    call: (texts) => post("/cluster-storage/disks/replace", { node, disk: id, device: texts["device"], wipe: erase.wipes(texts) }),
    command: (texts) =>
      formatCommand(["storage", "disk", "replace", node, osd || id, ...(texts["device"] ? [texts["device"]] : [])], {
        wipe: erase.wipes(texts),
      }),
    plan: () => [describeMove(disk)],
  };
}

export function removeStorageDisk(disk: StorageDisk__Output): Form {
  const { id, node, osd, device } = disk;
  const name = `${osd || device} on ${node}`;
  return {
    title: `Remove ${name}`,
    about: `Removes ${device || "the file"} from the cluster storage. VMs keep running. You can pull the disk once the task is done.`,
    verb: "Remove disk",
    isFinal: true,
    fields: {},
    call: () => post("/cluster-storage/disks/delete", { node, disks: [id] }),
    command: () => formatCommand(["storage", "disk", "delete", node, osd || id]),
    plan: () => [describeMove(disk)],
  };
}

export function recoverStorage(): Form {
  return {
    title: "Recover cluster storage",
    about:
      "Rebuilds monitors that have lost quorum for good, and adopts the disks of reinstalled hosts. Bring all surviving hosts back first.",
    verb: "Recover storage",
    isFinal: true,
    fields: { network: { label: "New storage network (optional)", placeholder: "10.1.0.0/24", help: "only if its subnet has changed" } },
    call: ({ network }) => post("/cluster-storage/recover", { network }),
    command: ({ network }) => formatCommand(["storage", "recover"], { network: network || false }),
    plan: ({ steps }: RecoverStorageResponse__Output) => steps,
    pin: ({ planId }: RecoverStorageResponse__Output) => ({ planId }),
  };
}
