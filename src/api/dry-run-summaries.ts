/** The sentence with which each method's dry run begins. The compiler requires one for every method that changes something. */
import { assert } from "../base/errors.ts";
import type { ReadMethod } from "../base/rpc/method-rules.ts";
import type { RequestOut, Response, ServiceName, UnaryMethod, InternalServiceName } from "../base/rpc/rpc.ts";
import { formatCount, formatList } from "../base/text/words.ts";
import { formatBytes, formatDuration } from "../base/units.ts";
import { type Cost, explainCosts } from "../model/disruption/cost.ts";
import { formatText } from "../model/messages/format.ts";
import { formatField, listFields, type Values } from "../model/resource-fields.ts";
import { apiNames, kindNoun, listResources, resourceKey, type ResourceKind, type ResourceMessage } from "../model/resource.ts";
import { RESOURCE_KINDS } from "../model/resources.ts";
import type { View } from "../model/view.ts";
import { volumeName } from "../model/volume/volume.ts";
import { describeRun } from "./schedule/preview.ts";
import { findAnyBackup } from "../model/backup/backup.ts";
import { describeTeam } from "../model/access/grants.ts";

type Service = Exclude<ServiceName, "ResourceService" | InternalServiceName>;

/** Logins. See `supportsDryRun`. */
type WithoutDryRun = `${string}${"Login" | "Handover"}${string}` | "CreateConsoleTicket";

/** The response is null if the dry run stopped at a step outside the cluster state. */
type Summaries = {
  [
    Entry in { [S in Service]: { [M in UnaryMethod<S>]: [M, RequestOut<S, M>, Response<S, M>] }[UnaryMethod<S>] }[Service] as Exclude<
      Entry[0],
      ReadMethod | WithoutDryRun
    >
  ]: (request: Entry[1], response: Entry[2] | null, views: { after: View }) => string;
};

/** An optional part of a sentence: ` in pool fast`, or nothing. */
const clause = (words: string, value: string | null | undefined): string => (value ? ` ${words} ${value}` : "");
/** `VM web1`, `VMs web1 and web2` */
const named = (noun: string, names: readonly string[]): string => `${noun}${names.length === 1 ? "" : "s"} ${formatList(names, 20)}`;
const vmOrVolume = ({ vm, volume }: { vm: string; volume: string }): string => (vm === "" ? `volume ${volume}` : `VM ${vm}`);
const withCosts = (response: { costs?: unknown } | null): string =>
  explainCosts((response?.costs ?? []) as Cost[])
    .map((sentence) => `; ${sentence}`)
    .join("");
const account = (user: string): string => (user === "" ? "your account" : `user ${user}`);

/** Worded to follow "would". The requests have names in place of IDs, and have passed the method's checks. */
const SUMMARIES: Summaries = {
  Readmit: () => "admit this node to the cluster again",
  VerifyCluster: () => "compare the cluster state on all nodes",
  SetSetting: ({ key, value, vdc, reset }, response) =>
    `${reset ? `reset ${key}${clause("to", response?.setting?.value)}` : `set ${key} to ${value || '""'}`}${clause("for vdc", vdc)}`,
  ApplyProfile: ({ profile }) => profile && `apply the settings of profile ${profile}`,
  CreateToken: ({ zone }) => `create a join token${clause("for zone", zone)}`,
  DeleteToken: ({ id }) => `revoke join token ${id.slice(0, 8)}`,
  IssueCertificate: ({ user }) => `sign a certificate for ${account(user)}`,
  RotateCa: ({ finish }) => (finish ? "stop trusting the old certificate authority" : "start replacing the certificate authority"),
  CreateRecoveryKey: () => "create a new recovery key",
  ConfirmRecoveryKey: () => "record that you have saved the recovery key",
  UseRecoveryKey: () => "unlock the cluster's secrets with the recovery key",
  PauseHa: ({ durationMs }) => `pause HA for ${formatDuration(durationMs)}, during which no VM is frozen, killed, fenced or failed over`,
  ResumeHa: () => "end the pause of HA, if there is one",
  ShutdownCluster: ({ powerOff }) => `shut down all VMs, ${powerOff ? "and power off the hosts" : "so that you can power off the nodes"}`,
  RebootCluster: (_, response) =>
    `reboot the hosts one at a time: ${formatList(
      (response?.plan ?? []).map(({ node }) => node ?? ""),
      20,
    )}`,
  ResumeReboot: () => "continue the rolling reboot",
  CancelReboot: () => "cancel the rolling reboot",
  StartCluster: () => "end the cluster shutdown, and start the VMs that it stopped",
  Repair: ({ repairs }) => `attempt ${formatCount(repairs.length, "repair")}`,
  ApplyRebalance: (_, response) =>
    `rebalance the cluster with ${formatCount(response?.numbers?.length ?? 0, "live migration")}${withCosts(response)}`,
  StartSelfTest: ({ disruptiveNode }, response) =>
    disruptiveNode === ""
      ? "test each node and pool with a canary VM"
      : `reset node ${disruptiveNode} to test its watchdog${withCosts(response)}`,
  CancelSelfTest: () => "cancel the self-test",
  TestReceiver: ({ name }) => `send a test notification to receiver ${name}`,
  SilenceAlert: ({ id, durationMs: ms }, response) => {
    const alert = `alert "${response?.alert?.title ?? id}"`;
    return ms ? `silence ${alert} for ${formatDuration(ms)}` : `end the silence of ${alert}`;
  },
  DisableReceiver: ({ name, durationMs: ms }) => (ms ? `disable receiver ${name} for ${formatDuration(ms)}` : `enable receiver ${name}`),
  AcknowledgeEvents: ({ subscription, revision }) => `acknowledge the events of subscription ${subscription} up to revision ${revision}`,
  Put: ({ key }) => `write benchmark key ${key}`,

  SetNode: ({ node, setLabels, removeLabels, zone, partition, voter }) =>
    describeUpdate(`node ${node}`, {
      ...Object.fromEntries(Object.entries(setLabels).map(([key, value]) => [`label ${key}`, value])),
      ...Object.fromEntries(removeLabels.map((key) => [`label ${key}`, ""])),
      zone,
      partition,
      "may vote": voter?.toString(),
    }),
  ReaddressNode: ({ address }) => `change this node's address to ${address}`,
  RenameNode: ({ node, newName }) => `rename node ${node} to ${newName}`,
  DisableNode: ({ node }) => `stop placing new VMs on node ${node}`,
  EnableNode: ({ node }) => `let node ${node} accept VMs again`,
  UndrainNode: ({ node }) => `end the drain of node ${node}`,
  DrainNode: ({ node }) => `drain node ${node}`,
  DeleteNode: ({ node }) => `remove node ${node} from the cluster`,
  FenceNode: ({ node, confirmed }) => (confirmed ? `treat node ${node} as powered off` : `power off node ${node} with its fence devices`),
  SetFencing: ({ node }) => `configure a fence device for node ${node}`,
  TestFencing: ({ node }) => `query the fence devices of node ${node}`,
  DeleteFencing: ({ node, device }) => `remove ${device ? `fence device ${device}` : "all fence devices"} from node ${node}`,
  StopAgent: () => "stop the agent",
  SendProgram: () => "upload the binary",
  UpgradeNode: () => "upgrade this node and restart its agent",
  SetZone: ({ zone, role }) => describeUpdate(`zone ${zone}`, { role }),

  AdoptVm: ({ node, domain, name }) => `adopt libvirt VM ${domain} on node ${node}${clause("as", name)}`,
  CreateVm: ({ definitions, template, fromSnapshot, fromVm }) => {
    const names = definitions.map(({ name }) => name);
    return `create ${named("VM", names)}${clause("from template", template)}${clause("from snapshot", fromSnapshot)}${clause("as a clone of", fromVm)}`;
  },
  ImportVm: ({ name, source, inPlace, moveHome, vms }) =>
    moveHome
      ? `shut down ${formatList(vms)}, copy the disks to the hosts, and bar the originals from starting`
      : `import ${name ? `VM ${name}` : "the selected VMs"}${clause("from", source)}${inPlace ? ", and take the disks away from Proxmox VE" : ""}`,
  SetVm: ({ vm, definition, moveToVdc }) =>
    `${moveToVdc ? `move VM ${vm} to vdc ${definition?.vdc || "default"}, with its volumes, snapshots and backups` : `update VM ${vm}`}${definition?.name === vm ? "" : clause("and rename it to", definition?.name)}`,
  // One line for each VM.
  RunBulk: (_request, response) => (response?.results ?? []).flatMap(({ summary }) => summary || []).join("\n"),
  StartVm: ({ vm }) => `start VM ${vm}`,
  StopVm: ({ vm, force }) => `${force ? "force stop" : "shut down"} VM ${vm}`,
  RestartVm: ({ vm, force }) => `${force ? "force restart" : "restart"} VM ${vm}`,
  PauseVm: ({ vm }) => `pause VM ${vm}`,
  UnpauseVm: ({ vm }) => `resume paused VM ${vm}`,
  EnrollCertificates: ({ vm }) => `add Microsoft's Secure Boot certificates of 2023 to VM ${vm}`,
  SuspendVm: ({ vm }) => `suspend VM ${vm} to disk`,
  ResumeVm: ({ vm }) => `resume VM ${vm}`,
  MigrateVm: ({ vm, node }) => `migrate VM ${vm}${clause("to node", node)}`,
  AbortMigration: ({ vm }) => `abort the migration of VM ${vm}`,
  ProtectVm: (request) => `${request.protected ? "enable" : "disable"} deletion protection for VM ${request.vm}`,
  MoveDisks: ({ vm, pool, disks }) => `move ${disks.length > 0 ? named("disk", disks) : "the disks"} of VM ${vm} to pool ${pool}`,
  ReplaceDisks: ({ vm, disks }) => `mark ${named("disk", disks)} of VM ${vm} as lost, to be created again at its next start`,
  FailOverVm: ({ vm }, response) => `fail over VM ${vm}${response?.vm?.replica ? " to its replica" : ""}`,
  DeleteVm: ({ vm, now }) => `delete VM ${vm}${now ? " permanently" : ""}`,
  UndeleteVm: ({ vm, name }) => `restore VM ${vm} from the trash${clause("as", name)}`,
  EmptyTrash: ({ vms, volumes, snapshots, backups }) =>
    `delete ${formatList([...vms, ...volumes, ...snapshots, ...backups]) || "the VMs and snapshots that would expire"} from the trash`,
  SetGuestPassword: ({ vm, user }) => `set the password${clause("of", user)} in VM ${vm}`,
  ChangeGuestKeys: ({ vm, sshKeys, remove }) => `${remove ? "remove" : "add"} ${formatCount(sshKeys.length, "SSH key")} in VM ${vm}`,
  QuiesceVm: ({ vm }) => `freeze the file systems of VM ${vm}`,
  UnquiesceVm: ({ vm }) => `thaw the file systems of VM ${vm}`,
  ExecGuest: ({ vm, command }) => `run ${command[0]} in VM ${vm}`,
  UploadGuestFile: ({ vm, path }) => `write ${path} in VM ${vm}`,
  StartTask: ({ vm, job }) => `run job ${job} on VM ${vm}`,
  CancelTask: ({ task }, response) => `cancel task ${task}${clause("of", response?.task?.objectName)}`,

  ApplyService: (_, response) => `${response?.change === "created" ? "create" : "update"} service ${response?.service?.name}`,
  ScaleService: ({ service, counts }) =>
    `scale service ${service} to ${formatList(Object.entries(counts).map(([role, n]) => formatCount(n, `${role} VM`)))}`,
  StartService: ({ service }) => `start service ${service}`,
  StopService: ({ service }) => `stop service ${service}`,
  DeleteService: ({ service }) => `delete service ${service} and its VMs`,
  TerminateStrays: ({ name, instances }) => `terminate ${formatList(instances) || "the stray instances"} in cloud ${name}`,
  AbandonInstances: ({ name, vms }) => `abandon the instances${clause("of", formatList(vms))} in cloud ${name}`,
  AdoptInstances: ({ name, vms }) => `adopt ${formatList(vms) || "all VMs"} in cloud ${name}, without changing anything there`,

  TakeOverPool: ({ name, node }) => `take over pool ${name}${clause("on node", node)}`,
  InitStorage: () => "set up the cluster storage",
  DeleteStorage: () => "delete the cluster storage",
  AddStorageDisks: () => "add disks to the cluster storage",
  RotateStorageKeys: () => "replace the keys of the cluster storage",
  DeleteStorageDisks: ({ node, disks, all }) => `remove ${all ? "all storage disks" : named("storage disk", disks)} from node ${node}`,
  RecoverStorage: () => "recover the cluster storage",
  ReplaceStorageDisk: ({ node, disk, device }) => `replace storage disk ${disk} of node ${node}${clause("with", device)}`,

  ImportVolume: ({ name, path }) => `import ${path} as volume ${name}`,
  CreateVolume: ({ name, sizeBytes, pool }) => `create volume ${name} of ${formatBytes(sizeBytes)}${clause("in pool", pool)}`,
  CloneVolume: ({ volume, name, pool }) => `clone volume ${volume} as ${name}${clause("in pool", pool)}`,
  SetVolume: ({ volume, name }) => `rename volume ${volume} to ${name}`,
  ResizeVolume: ({ volume, sizeBytes }) => `grow volume ${volume} to ${formatBytes(sizeBytes)}`,
  AttachVolume: ({ volume, vm, insteadOf }) => `attach volume ${volume} to VM ${vm}${clause("instead of disk", insteadOf)}`,
  AcceptVolumeFile: ({ volume }) => `accept the file of volume ${volume} as it is`,
  DetachVolume: ({ volume }) => `detach volume ${volume} from its VM`,
  DeleteVolume: ({ volume }) => `delete volume ${volume}`,
  UndeleteVolume: ({ volume, name }) => `restore volume ${volume} from the trash${clause("as", name)}`,
  ImportImage: ({ name, source }) => `import image ${name}${clause("from", source)}`,
  CaptureImage: (request) => `create image ${request.name} from ${vmOrVolume(request)}`,
  UploadImage: () => "upload the file",
  PublishImage: ({ image, cloud }) => `export image ${image} to cloud ${cloud}`,
  DeleteImage: ({ image }) => `delete image ${image}`,
  CreateSnapshot: (request) => `take ${request.name ? `snapshot ${request.name}` : "a snapshot"} of ${vmOrVolume(request)}`,
  RollbackSnapshot: ({ snapshot, force }) =>
    `roll back to snapshot ${snapshot}, ${force ? "force restarting" : "restarting"} its VM if it is running`,
  CopySnapshot: ({ snapshot, name, disk }) => `copy ${disk ? `disk ${disk}` : "the first disk"} of snapshot ${snapshot} to volume ${name}`,
  DeleteSnapshot: ({ snapshot }) => `delete snapshot ${snapshot}`,
  CreateTemplate: ({ name, vm }) => `create template ${name} from VM ${vm}`,
  ImportTemplate: ({ name }) => `import template ${name}`,
  DefineTemplate: (_, response) => `define template ${response?.template?.name}`,
  DeleteTemplate: ({ template }) => `delete template ${template}`,

  CreateBackup: ({ vm, store }) => `back up VM ${vm}${clause("to store", store)}`,
  RunBackupSchedule: ({ name }, run, { after }) => `run schedule ${name} now, and ${describeRun(after, run?.id ?? "")}`,
  RunSchedule: ({ name }, run, { after }) => `run schedule ${name} now, and ${describeRun(after, run?.id ?? "")}`,
  CopyBackups: ({ backups, store }) => `copy ${named("backup", backups)} to store ${store}`,
  DeleteBackups: ({ backups }) => `delete ${named("backup", backups)}`,
  UndeleteBackups: ({ backups }) => `bring ${named("backup", backups)} back from the trash`,
  UndeleteSnapshot: (_request, response) => `bring snapshot ${response?.snapshot?.name} back from the trash`,
  FinishRecovery: () => "take over the records that are newer than the state, and end the review",
  ReleaseDeletionHold: () => "release the hold on automatic deletion",
  VerifyBackups: ({ backups, store }) => `verify ${backups.length > 0 ? named("backup", backups) : `all backups${clause("in", store)}`}`,
  ShowBackupStoreKey: ({ store }) => `show the key of backup store ${store}`,
  ScanBackupStore: ({ store }) => `scan store ${store} for backups`,
  CollectBackupGarbage: ({ store }) => `delete the data that no backup uses from store ${store}`,
  RestoreBackup: ({ backup, name, volume, disks, replace }) =>
    `restore ${disks.length > 0 ? `${named("disk", disks)} from ` : ""}backup ${backup}${clause("as VM", name)}${replace ? " in place, restarting its VM if it is running" : clause("as volume", volume)}`,
  ResumeRestore: ({ vm, skipDamaged }) => `resume the restore of VM ${vm}${skipDamaged ? ", and skip damaged data" : ""}`,
  TestBackup: ({ backup }) => `boot backup ${backup} in a temporary VM`,
  AttachBackup: ({ backup, vm }, response) => `attach backup ${backup} to VM ${vm}${clause("as read-only disk", response?.target)}`,
  DetachBackup: ({ vm, targets }) => `detach ${targets.length > 0 ? named("backup disk", targets) : "all backups"} from VM ${vm}`,

  CreateUser: ({ name }) => `create user ${name}`,
  SetUser: ({ user, grants }) => `change the ${grants === null ? "description" : "roles"} of user ${user}`,
  DeleteUser: ({ user }) => `delete user ${user} and revoke their credentials`,
  SetProvider: ({ provider }) => `let users log in through ${provider?.directory?.urls.join(", ") ?? provider?.issuer}`,
  DeleteProvider: () => "remove the identity provider",
  EndSession: () => "end this session",
  EndSessions: () => "end all your sessions",
  SetPassword: ({ user, password }) => `${password === "" ? "remove" : "set"} the password of ${account(user)}`,
  CreateTotpSecret: () => "create a secret for two-factor authentication",
  EnableTotp: () => "enable two-factor authentication",
  DisableTotp: ({ user }) => `disable two-factor authentication for ${account(user)}`,
  RevokeUser: ({ user, serial }) => `revoke ${serial ? `certificate ${serial}` : "the credentials"} of ${account(user)}`,
  CreateUserToken: ({ user, name }) => `create API token ${name} for ${account(user)}`,
  DeleteUserToken: ({ user, name }) => `revoke API token ${name} of ${account(user)}`,
};

type Summarize = (request: Values, response: Values | null, views: { before: View; after: View }) => string;

function listResourceSummaries(kind: ResourceKind): [method: string, summarize: Summarize][] {
  const { type, field } = apiNames(kind);
  const findRow = (view: View, key: unknown) => listResources(kind, view).find((row) => resourceKey(kind, row) === key || row.id === key);
  const findWritten = (view: View, response: Values | null) =>
    response && findRow(view, resourceKey(kind, response[field] as ResourceMessage));
  const label = (view: View, { name }: Values): string => `${kindNoun(kind)} ${findRow(view, name)?.name ?? String(name)}`;
  const create: Summarize = (request, response, { after }) => {
    const row = findWritten(after, response);
    const details = row && (kind.summarize ? formatText(kind.summarize(row, after)) : kind.name === "vdc" && describeTeam(after, row.name));
    return `create ${label(after, request)}${details ? `: ${details}` : ""}`;
  };
  const update: Summarize = (request, response, { before, after }) => {
    const [was, is] = [before, after].map((view) => {
      const row = findWritten(view, response);
      return row ? kind.toMessage(row, view) : {};
    }) as [object, object];
    const changed = listFields(kind).filter((one) => (one.secret ? request[one.name] : formatField(one, was) !== formatField(one, is)));
    const values = changed.map((one) => [`“${one.label}”`, one.secret ? "a new value" : formatField(one, is)] as const);
    return describeUpdate(label(before, request), Object.fromEntries(values));
  };
  return [
    [`Create${type}`, create],
    [`Set${type}`, update],
    [`Rename${type}`, (request, _, { before }) => `rename ${label(before, request)} to ${String(request["newName"])}`],
    [`Delete${type}`, (request, _, { before }) => `delete ${label(before, request)}`],
  ];
}

function describeUpdate(object: string, values: Record<string, string | undefined>): string {
  const changes = Object.entries(values).flatMap(([what, value]) =>
    value === undefined ? [] : value ? `set ${what} to ${value}` : `clear ${what}`,
  );
  return `update ${object}${changes.length > 0 ? `: ${changes.join("; ")}` : ""}`;
}

export const SUMMARIES_BY_METHOD: ReadonlyMap<string, Summarize> = new Map([
  ...Object.entries(SUMMARIES as unknown as Record<string, Summarize>),
  ...RESOURCE_KINDS.flatMap(listResourceSummaries),
]);

/** @param views as the caller sees them, so that no hidden object is named */
export function summarizeDryRun(method: string, ...[request, response, views]: Parameters<Summarize>): string {
  const summarize = SUMMARIES_BY_METHOD.get(method);
  assert(summarize !== undefined, `${method} has no dry-run summary`);
  const toName = (value: unknown): unknown =>
    Array.isArray(value) ? value.map(toName) : typeof value === "string" ? (findName(views.before, value) ?? value) : value;
  const withNames = Object.fromEntries(Object.entries(request).map(([key, value]) => [key, toName(value)]));
  // A tenant's view has all users, so only the one that the method has authorized is named. With a VM, it is a user of the guest.
  const user = "vm" in request ? undefined : views.before.users.get(String(request["user"]));
  return summarize({ ...withNames, ...(user && { user: user.name }) }, response, views);
}

function findName(view: View, id: string): string | undefined {
  const vm = view.vms.get(id) ?? view.trash.get(id)?.vm;
  const volume = view.volumes.get(id);
  const backup = findAnyBackup(view, id);
  if (volume !== undefined) return volumeName(volume);
  if (backup !== undefined) return `${id} of ${findName(view, backup.vmId) ?? backup.vmName}`;
  const snapshot = view.snapshots.get(id);
  if (snapshot !== undefined && snapshot.kind !== "template")
    return `${snapshot.name} of ${findName(view, snapshot.source.id) ?? snapshot.source.name}`;
  if (view.cephDisks.has(id)) return view.cephDisks.get(id)?.device ?? "file";
  const tables = [view.nodes, view.snapshots, view.services, view.backupStores, view.pools, view.clouds];
  return (vm?.definition ?? tables.find((table) => table.has(id))?.get(id))?.name;
}
