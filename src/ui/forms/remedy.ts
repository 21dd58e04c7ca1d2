/** Maps each remedy that the API suggests to a prefilled form. */
import type { Backup__Output, GetBackupResponse__Output } from "../../gen/roost/v1/backup.ts";
import type { ListSettingsResponse__Output } from "../../gen/roost/v1/cluster.ts";
import type { Remedy__Output } from "../../gen/roost/v1/common.ts";
import type { GetNodeResponse__Output } from "../../gen/roost/v1/node.ts";
import type { GetBackupScheduleResponse__Output, GetPolicyResponse__Output, GetPoolResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { GetStorageResponse__Output } from "../../gen/roost/v1/cluster_storage.ts";
import type { GetVmResponse__Output, ListTrashResponse__Output } from "../../gen/roost/v1/vm.ts";
import type { RemedyCommand } from "../../model/health/remedy.ts";
import { read, ApiError } from "../client/api.ts";
import type { Node, Vm } from "../client/store.ts";
import { actionForm } from "./action.ts";
import { cancelTask, changeSetting } from "./cluster.ts";
import { addStorageDisk, initStorage, replaceStorageDisk, recoverStorage } from "./ceph.ts";
import type { Form } from "./form.ts";
import { encodePairs, parsePairTexts } from "./pairs.ts";
import { prefill, selectVmForm, toValues } from "../view-models/prefill.ts";
import { addNode, changeNode, fenceNode } from "./node.ts";
import { createResource, deleteResource, editResource, setPolicyEnabled } from "./resource.ts";
import { createPool } from "./pool.ts";
import { migrateVm, purgeVms, startVm } from "./vm-lifecycle.ts";
import { changeVm, moveDisks, replaceDisk } from "./vm.ts";
import { confirmBackupStoreKey, confirmRecoveryKey, showBackupStoreKey } from "./keys.ts";
import { copyBackup, createBackup, releaseDeletionHold } from "./backup.ts";
import { testBackup } from "./restore.ts";
import { withNewestBackup } from "../client/newest-backup.ts";

function required<Thing>(thing: Thing | null | undefined): Thing {
  if (thing === null || thing === undefined) throw new ApiError(404, "This object no longer exists.", {});
  return thing;
}

type Opener = (name: string, remedy: Remedy__Output) => Form | Promise<Form>;

async function fetchBackup(name: string): Promise<Backup__Output> {
  return required((await read<GetBackupResponse__Output>(`/backups/${name}`)).backup);
}

async function editBackupSchedule(name: string, { "add-vms": added, ...options }: Record<string, string>): Promise<Form> {
  const { backupSchedule } = await read<GetBackupScheduleResponse__Output>(`/backup-schedules/${name}`);
  if (added !== undefined) options["vms"] = [...new Set([...required(backupSchedule).vms, added])].join(", ");
  return prefill(editResource("backup-schedule", required(backupSchedule), toValues(options)), options);
}

function vmOpener(formOf: (vm: Vm) => Form | Promise<Form>): Opener {
  return async (name, { options }) => prefill(await formOf(required((await read<GetVmResponse__Output>(`/vms/${name}`)).vm)), options);
}

function nodeOpener(formOf: (node: Node, remedy: Remedy__Output) => Form | Promise<Form>): Opener {
  return async (name, remedy) => formOf(required((await read<GetNodeResponse__Output>(`/nodes/${name}`)).node), remedy);
}

const OPENERS: Readonly<Record<RemedyCommand, Opener>> = {
  "vm start": vmOpener(startVm),
  "vm stop": vmOpener((vm) => actionForm("vm", "StopVm", vm)),
  "vm unpause": vmOpener((vm) => actionForm("vm", "UnpauseVm", vm)),
  "vm migrate": vmOpener(migrateVm),
  "vm move-disks": vmOpener(moveDisks),
  "vm set": (name, remedy) => vmOpener((vm) => selectVmForm(vm, remedy.options) ?? changeVm(vm))(name, remedy),
  "vm replace-disk": (name, remedy) => vmOpener((vm) => replaceDisk(vm, remedy.arguments[1]))(name, remedy),
  "node fence": nodeOpener(fenceNode),
  "node enable": nodeOpener((node) => actionForm("node", "EnableNode", node)),
  "node undrain": nodeOpener((node) => actionForm("node", "UndrainNode", node)),
  "node set": nodeOpener((node, { options }) => ({
    ...changeNode(node),
    typed: {
      labels: encodePairs(Object.entries({ ...node.labels, ...parsePairTexts("labels", options["label"] ? [options["label"]] : []) })),
    },
  })),
  "pool create": createPool,
  "pool delete": async (name) => deleteResource("pool", required((await read<GetPoolResponse__Output>(`/pools/${name}`)).pool)),
  "storage init": initStorage,
  "storage recover": recoverStorage,
  "storage disk add": addStorageDisk,
  async "storage disk replace"(_node, { arguments: [, name] }) {
    const { storage } = await read<GetStorageResponse__Output>("/cluster-storage");
    return await replaceStorageDisk(required(storage?.disks.find(({ id, osd }) => name === osd || name === id)));
  },
  "backup create": createBackup,
  "backup test": (vm) => withNewestBackup(vm, testBackup),
  "backup copy": async (id, { options }) => prefill(await copyBackup(await fetchBackup(id)), options),
  "backup schedule create": (name, { options }) => createResource("backup-schedule", { name, ...toValues(options) }),
  "backup schedule set": (name, { options }) => editBackupSchedule(name, options),
  "backup schedule enable": (name) => editBackupSchedule(name, { enabled: "true" }),
  "backup store create": () => createResource("backup-store"),
  "backup store show-key": showBackupStoreKey,
  "backup store confirm-key": confirmBackupStoreKey,
  "cluster recovery-key confirm": confirmRecoveryKey,
  "retention release": releaseDeletionHold,
  "task cancel": cancelTask,
  "policy disable": async (name) => setPolicyEnabled(required((await read<GetPolicyResponse__Output>(`/policies/${name}`)).policy), false),
  "token create": addNode,
  async "trash empty"(_first, { arguments: ids }) {
    const vms = (await read<ListTrashResponse__Output>("/trash")).vms.filter(({ id }) => ids.includes(id));
    // An empty list would empty the whole trash.
    required(vms[0]);
    return purgeVms(vms);
  },
  async "settings set"(key, { arguments: [, value = ""] }) {
    const { settings } = await read<ListSettingsResponse__Output>("/settings");
    return { ...changeSetting(required(settings.find((setting) => setting.key === key))), typed: { value } };
  },
};

export function remedyForm(remedy: Remedy__Output): Form | Promise<Form> {
  return OPENERS[remedy.command as RemedyCommand](remedy.arguments[0] ?? "", remedy);
}
