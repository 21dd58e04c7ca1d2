/**
 * What each string in a tenant's request names, and whose that may be. A method that is open to tenants does not compile until all of its strings
 * are listed here, and a string without a rule is refused. The rules run before the method, so they also hold if it reads past the tenant's view.
 */
import { type FieldRules, forFields, mapStrings } from "../../base/field-rules.ts";
import type { ServiceName } from "../../base/rpc/rpc.ts";
import type { Services } from "../../gen/services.ts";
import { hasRole } from "../../model/access/rbac.ts";
import { apiNames, type ResourceKind } from "../../model/resource.ts";
import { findKind, RESOURCE_KINDS } from "../../model/resources.ts";
import type { View } from "../../model/view.ts";
import { findMethodRule, type TenantMethod } from "../methods.ts";
import type { Identity } from "./authenticate.ts";
import {
  BACKUP,
  BYTES,
  clusterRole,
  DEFINITION,
  IMAGE,
  NETWORK,
  NODE,
  ownResource,
  PAST_VM,
  PLAIN,
  POOL,
  type Rule,
  SELECTOR,
  SERVICE,
  SHARED_WITH,
  SNAPSHOT,
  TASK,
  TEMPLATE,
  REVOKED_USER,
  USER,
  VDC,
  VM,
  VOLUME,
} from "./reference-rules.ts";
import { unfiltered } from "./vdc-scope.ts";

/** The fields that mean the same in every request. */
const COMMON = forFields(PLAIN, "requestId", "consistency", "pageToken", "updateMask");

type RequestRules<Rpc> = Rpc extends { request: infer Request } ? FieldRules<Omit<Request, keyof typeof COMMON>, Rule> : never;

type HasStrings<Rpc> = keyof RequestRules<Rpc> extends never ? false : true;

type MethodRules<S extends ServiceName> = {
  readonly [M in keyof Services[S] as [M, HasStrings<Services[S][M]>] extends [TenantMethod<S>, true] ? M : never]: RequestRules<
    Services[S][M]
  >;
};

/** Method names are unique across services. */
type TenantMethods = Omit<Intersection<{ [S in ServiceName]: MethodRules<S> }[ServiceName]>, "RunBulk">;
type Intersection<Union> = (Union extends unknown ? (one: Union) => void : never) extends (all: infer All) => void ? All : never;

const resource = (name: string): Rule => ownResource(findKind(name)!);
const STORE = resource("backup-store");
const SUBSCRIPTION = resource("subscription");
const LABELS = { eachKey: SELECTOR, eachValue: SELECTOR };
const STORAGE_POLICY = { zones: PLAIN };
const ONE_VM = { vm: VM };
const ONE_VOLUME = { volume: VOLUME };
const ONE_SERVICE = { service: SERVICE };
const ONE_USER = { user: USER };
/** The volume may have been deleted, and its name taken. */
const ONE_SNAPSHOT = { snapshot: SNAPSHOT, volume: SELECTOR };
const GUEST_FILE = { backup: BACKUP, snapshot: SNAPSHOT, filesystem: PLAIN, path: PLAIN };
/** The user service allows only roles that the caller may grant or has (user-admin.ts). */
const GRANTS = { role: PLAIN, vdcs: { eachKey: SELECTOR, eachValue: PLAIN }, vms: { eachKey: VM, eachValue: PLAIN } };
/** `none` removes the NIC, even if a network has that name. */
const MAPPED_NETWORK: Rule = (text, call) => (text === "none" ? undefined : NETWORK(text, call));
const CHOOSES_NODES = clusterRole("operator", "a placement rule about nodes, zones or clouds");

const LOAD_BALANCER = {
  ...forFields(PLAIN, "name", "protocol", "checkPath", "extraPorts", "proxyProtocol", "allowedSources", "algorithm"),
  vdc: VDC,
  vms: SELECTOR,
  labels: LABELS,
  certificates: resource("certificate"),
  network: NETWORK,
  memberNetwork: NETWORK,
  // As for every address below, the applier leases it only if it is free.
  address: PLAIN,
};

const METHOD_RULES: TenantMethods = {
  ListVms: forFields(SELECTOR, "labels", "node", "ids", "vdc", "state"),
  GetVm: ONE_VM,
  GetVmHistory: { vm: PAST_VM },
  WatchVm: ONE_VM,
  CreateVm: {
    definitions: DEFINITION,
    node: NODE,
    password: PLAIN,
    template: TEMPLATE,
    fromSnapshot: SNAPSHOT,
    fromVm: VM,
    replacedId: PLAIN,
  },
  SetVm: { vm: VM, definition: DEFINITION },
  StartVm: { vm: VM, node: NODE },
  ResumeVm: { vm: VM, node: NODE },
  ...forFields(
    ONE_VM,
    "StopVm",
    "RestartVm",
    "PauseVm",
    "UnpauseVm",
    "SuspendVm",
    "EnrollCertificates",
    "ProtectVm",
    "FailOverVm",
    "DeleteVm",
  ),
  MoveDisks: { vm: VM, pool: POOL, disks: PLAIN },
  ReplaceDisks: { vm: VM, disks: PLAIN },
  UndeleteVm: { vm: PAST_VM, name: PLAIN },
  EmptyTrash: { vms: PAST_VM, snapshots: SNAPSHOT, volumes: SELECTOR, backups: SELECTOR },
  DownloadVm: ONE_VM,

  ConnectVm: { target: { vm: VM, kind: PLAIN, ticket: PLAIN, watcher: PLAIN, resumeAfter: BYTES }, data: BYTES },
  ListLoginUsers: { ids: SELECTOR },
  CreateConsoleTicket: { vm: VM, kind: PLAIN, resumeAfter: BYTES },
  SetGuestPassword: { vm: VM, user: PLAIN, password: PLAIN },
  ChangeGuestKeys: { vm: VM, user: PLAIN, sshKeys: PLAIN },
  QuiesceVm: ONE_VM,
  UnquiesceVm: ONE_VM,
  ExecGuest: { vm: VM, command: PLAIN, stdin: BYTES },
  DownloadGuestFile: { vm: VM, path: PLAIN },
  UploadGuestFile: { vm: VM, ...forFields(PLAIN, "path", "name", "mode", "uploadId"), data: BYTES },

  ...forFields(ONE_SERVICE, "GetService", "StartService", "StopService", "DeleteService", "ExplainService"),
  ScaleService: { service: SERVICE, counts: { eachKey: PLAIN, eachValue: PLAIN } },
  ApplyService: {
    ifId: PLAIN,
    definition: {
      name: PLAIN,
      vdc: VDC,
      roles: {
        name: PLAIN,
        vm: DEFINITION,
        template: TEMPLATE,
        after: PLAIN,
        ready: { path: PLAIN },
        drain: { path: PLAIN },
        autoscale: { metric: { role: PLAIN, path: PLAIN } },
        // The service replaces the names, IDs and members of these two, and ignores their status.
        placement: {
          ...forFields(PLAIN, "id", "name", "rule", "place", "members", "vms", "vdcs"),
          ...forFields(CHOOSES_NODES, "nodes", "zones", "clouds"),
          nodeLabels: { eachKey: CHOOSES_NODES, eachValue: PLAIN },
          memberLabels: LABELS,
          violations: forFields(PLAIN, "policy", "vm", "node", "wish"),
        },
        loadBalancer: {
          ...LOAD_BALANCER,
          ...forFields(PLAIN, "id", "address6", "dnsName", "warnings"),
          members: forFields(PLAIN, "vm", "ip", "health"),
          edge: { ...forFields(PLAIN, "node", "state", "problem"), members: { eachKey: PLAIN, eachValue: PLAIN } },
        },
      },
    },
  },

  ...forFields(ONE_VOLUME, "GetVolume", "ResizeVolume", "DetachVolume", "AcceptVolumeFile", "DeleteVolume"),
  CreateVolume: { name: PLAIN, pool: POOL, node: NODE, format: PLAIN, vdc: VDC, policy: STORAGE_POLICY },
  CloneVolume: { volume: VOLUME, name: PLAIN, pool: POOL, node: NODE, policy: STORAGE_POLICY },
  SetVolume: { volume: VOLUME, name: PLAIN },
  UndeleteVolume: { volume: VOLUME, name: PLAIN },
  AttachVolume: { volume: VOLUME, vm: VM, bus: PLAIN, insteadOf: PLAIN },

  // A tenant may restore from a store that they cannot see.
  ListBackups: { vm: PAST_VM, store: SELECTOR },
  GetBackupChoices: { vm: PAST_VM, store: SELECTOR, cluster: SELECTOR },
  GetBackup: { backup: BACKUP },
  CreateBackup: { vm: VM, store: STORE, description: PLAIN },
  DeleteBackups: { backups: BACKUP },
  UndeleteBackups: { backups: BACKUP },
  VerifyBackups: { backups: BACKUP, store: STORE },
  RestoreBackup: {
    backup: BACKUP,
    name: PLAIN,
    disks: PLAIN,
    // The name of a new volume.
    volume: PLAIN,
    pool: POOL,
    node: NODE,
    poolMap: { eachKey: PLAIN, eachValue: POOL },
    networkMap: { eachKey: PLAIN, eachValue: MAPPED_NETWORK },
  },
  ResumeRestore: ONE_VM,
  TestBackup: { backup: BACKUP, pattern: PLAIN, pool: POOL, node: NODE },
  AttachBackup: { backup: BACKUP, disk: PLAIN, vm: VM },
  DetachBackup: { vm: VM, targets: PLAIN },
  ListFiles: GUEST_FILE,
  DownloadFile: GUEST_FILE,

  GetImage: { image: IMAGE },
  DeleteImage: { image: IMAGE },
  CaptureImage: { name: PLAIN, vm: VM, volume: VOLUME, pool: POOL },
  DownloadImage: { image: IMAGE, volume: VOLUME, format: PLAIN },

  ListSnapshots: { vm: PAST_VM, volume: SELECTOR },
  ...forFields(ONE_SNAPSHOT, "GetSnapshot", "RollbackSnapshot", "DeleteSnapshot"),
  CreateSnapshot: { name: PLAIN, vm: VM, volume: VOLUME, description: PLAIN },
  CopySnapshot: { ...ONE_SNAPSHOT, name: PLAIN, disk: PLAIN },
  UndeleteSnapshot: { snapshot: SNAPSHOT },
  GetTemplate: { template: TEMPLATE },
  DeleteTemplate: { template: TEMPLATE },
  CreateTemplate: { name: PLAIN, vm: VM, description: PLAIN },
  DefineTemplate: { definition: DEFINITION },

  GetFirewallHits: { name: resource("firewall") },
  ExplainConnection: { source: VM, destination: VM, traffic: PLAIN },
  ListInboundPaths: { vm: VM, via: SELECTOR, traffic: PLAIN, source: PLAIN },

  ListTasks: { vm: PAST_VM, node: SELECTOR, states: PLAIN },
  ...forFields({ task: TASK }, "GetTask", "WatchTask", "CancelTask"),
  StartTask: { vm: VM, job: PLAIN, params: { eachKey: PLAIN, eachValue: PLAIN } },
  ListScheduleRuns: { name: resource("schedule") },
  RunSchedule: { name: resource("schedule") },

  WatchEvents: { subjectIds: SELECTOR, subscription: SUBSCRIPTION },
  AcknowledgeEvents: { subscription: SUBSCRIPTION },
  ListResourceStatus: { kind: PLAIN, name: SELECTOR },
  ListRelations: { kind: PLAIN, name: SELECTOR },
  ListProtection: { search: SELECTOR },
  ListRecoveryPoints: { vm: PAST_VM },
  ListActivity: { type: PLAIN, search: SELECTOR, object: SELECTOR },
  GetUsageReport: { from: PLAIN, to: PLAIN, by: PLAIN, vdc: SELECTOR },
  ListUsage: { nodes: SELECTOR, vm: VM },
  GetUsageHistory: { vm: VM, node: SELECTOR },

  IssueCertificate: { user: USER, certificateRequest: PLAIN },
  CreateUser: { name: PLAIN, description: PLAIN, grants: GRANTS, password: PLAIN },
  // The admin of a vdc may give any user a role in it.
  SetUser: { user: SELECTOR, description: PLAIN, grants: GRANTS },
  GetUser: ONE_USER,
  DeleteUser: { user: REVOKED_USER },
  SetPassword: { user: USER, password: PLAIN, oldPassword: PLAIN },
  EnableTotp: { secret: PLAIN, code: PLAIN, password: PLAIN },
  DisableTotp: { user: USER, password: PLAIN, code: PLAIN },
  RevokeUser: { user: REVOKED_USER, serial: PLAIN },
  CreateUserToken: { user: USER, name: PLAIN, grants: GRANTS, allowedMethods: PLAIN },
  DeleteUserToken: { user: REVOKED_USER, name: PLAIN },
  // It checks the request that it carries.
  DryRun: { method: PLAIN, request: BYTES },
};

type ResourceMethods = Services["ResourceService"];
type ResourceType = { [M in keyof ResourceMethods]: M extends `Create${infer Type}` ? Type : never }[keyof ResourceMethods];

/** The fields of a create and an update, besides the name. Null for a kind that only a cluster-wide role may change. */
const RESOURCE_RULES: {
  readonly [Type in ResourceType]: Omit<RequestRules<ResourceMethods[`Create${Type}` | `Set${Type}`]>, "name"> | null;
} = {
  ...forFields(null, "BackupSchedule", "BackupStore", "Cloud", "ClusterAddress", "HostDevice", "Policy", "Pool", "PortForward"),
  ...forFields(null, "Receiver", "Vdc"),
  Certificate: {
    // Each certificate has its own ACME account, so the CA issues it only for domains that lead to its own load balancer.
    ...forFields(PLAIN, "domains", "email", "chain", "key", "eabKeyId", "eabKey"),
    // Only listed providers and variables are accepted, and the kind's hook leaves those that name a server to admins.
    ...forFields(PLAIN, "dnsProvider", "dnsCredentials"),
    dnsResolvers: clusterRole("admin", "choosing the DNS resolvers of a certificate"),
    acmeDirectory: clusterRole("admin", "managing a certificate for the web UI or from another ACME directory"),
    vdc: VDC,
  },
  Firewall: {
    ...forFields(SELECTOR, "vms", "allow", "deny", "allowOutbound", "denyOutbound"),
    ...forFields(PLAIN, "defaultInbound", "defaultOutbound"),
    labels: LABELS,
    vdc: VDC,
  },
  FloatingIp: { network: NETWORK, ip: PLAIN, vm: VM, vms: SELECTOR, labels: LABELS, vdc: VDC },
  LoadBalancer: LOAD_BALANCER,
  NatGateway: { network: NETWORK, lan: NETWORK, ip: PLAIN, vdc: VDC },
  Network: {
    // Which subnets and DNS servers a tenant may use depends on the whole network (network-access.ts).
    ...forFields(PLAIN, "subnet", "subnet6", "first", "fixed", "gateway", "dns"),
    hostBridge: clusterRole("admin", "managing a network on a host bridge"),
    sharedWith: SHARED_WITH,
    vdc: VDC,
  },
  // A peering has no effect until the other vdc creates one too.
  Peering: { peer: PLAIN, vdc: VDC },
  Schedule: { ...forFields(PLAIN, "action", "cron", "at", "timeZone", "role"), vms: VM, labels: LABELS, service: SERVICE, vdc: VDC },
  Subscription: {},
  Vpn: { network: NETWORK, innerNetwork: NETWORK, address: PLAIN, endpoint: PLAIN, subnet: PLAIN, vdc: VDC },
  VpnPeer: { vpn: resource("vpn"), publicKey: PLAIN, subnets: PLAIN, vdc: VDC },
};

function listResourceRules(kind: ResourceKind): [method: string, rules: object][] {
  const { type, typePlural } = apiNames(kind);
  const fields = RESOURCE_RULES[type as ResourceType];
  const name = ownResource(kind);
  return [
    [`List${typePlural}`, { vdc: SELECTOR }],
    [`Get${type}`, { name }],
    [`Create${type}`, fields === null ? {} : { ...fields, name: PLAIN }],
    // An update can only repeat the vdc.
    [`Set${type}`, fields === null ? {} : { ...fields, name, vdc: PLAIN }],
    [`Rename${type}`, fields === null ? {} : { name, newName: PLAIN }],
    [`Delete${type}`, fields === null ? {} : { name }],
  ];
}

const RULES_BY_METHOD: ReadonlyMap<string, object> = new Map(
  [...Object.entries<object>(METHOD_RULES), ...RESOURCE_KINDS.flatMap(listResourceRules)].map(([method, rules]) => [
    method,
    { ...COMMON, ...rules },
  ]),
);

/**
 * Does nothing for a caller whose cluster-wide role allows the method.
 * @param visible the caller's view
 * @throws RoostError if the request names something that the caller may not use
 */
export function requireRequestReferences(identity: Identity, visible: View, path: string, request: unknown): void {
  const rule = findMethodRule(path);
  if (identity.kind !== "user" || rule === undefined || rule.open === true) return;
  const right = rule.right === "user" || rule.right === "self" ? "viewer" : (rule.right ?? "admin");
  if (hasRole(identity.grants, right, null)) return;
  const method = path.split("/")[2] ?? "";
  // Each of its entries is checked as a request of its own.
  if (method === "RunBulk") return;
  const call = { identity, method, right, all: unfiltered(visible), visible };
  mapStrings<unknown, Rule>(request, RULES_BY_METHOD.get(method) ?? COMMON, (declared, text, { key }) => {
    if (text !== "") (declared ?? clusterRole(right, `setting ${key} in ${method}`))(text as string, call);
  });
}
