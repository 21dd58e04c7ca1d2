/**
 * A tenant calls every API method. Each text field in turn gets another tenant's names and IDs, and hostile values. Nothing of the other tenant
 * may change or be revealed, and no call may fail with an internal error. The fields come from proto/, so new methods are covered by themselves.
 * Each method's request must succeed with the tenant's own things, or the hostile values would not get far.
 */
// @slow
import { TOTP } from "otpauth";
import protobuf from "protobufjs";
import t from "tap";
import { COMMAND_SCOPES } from "../../../src/api/auth/command-scopes.ts";
import type { MethodRule } from "../../../src/api/methods.ts";
import { createKeyAndRequest } from "../../../src/base/crypto/certificate-request.ts";
import { asRoostError } from "../../../src/base/errors.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import { messageType } from "../../../src/base/rpc/message-types.ts";
import type { SchemaNode } from "../../../src/base/schema.ts";
import { volumeReference } from "../../../src/model/volume/volume.ts";
import { RoostDriver } from "../../../src/cloud/roost/driver.ts";
import { getOffer, listAllowedClouds } from "../../../src/model/cloud/offer.ts";
import { type Vm, vmDefinitionSchema } from "../../../src/model/vm/vm.ts";
import { isNodeReport } from "../../../src/state/authorization.ts";
import { type Command, COMMANDS, type CommandType } from "../../../src/state/commands.ts";
import type { RowChange } from "../../../src/state/state.ts";
import { TABLE_NAMES, TABLES } from "../../../src/state/tables.ts";
import { startOtherCluster } from "../../cloud/other-cluster.ts";
import { newInstanceSpec } from "../../contract/cloud.ts";
import {
  ALL_METHODS,
  findMethod,
  GUEST_SECRET,
  type Method,
  openTwoTenants,
  OUR_BACKUP,
  OURS,
  SECRET,
  send,
  THEIRS,
} from "../../support/api/two-tenants.ts";
import { catchError, create, LIMITS } from "../../support/api/users.ts";
import { createPool } from "../../support/cluster/commands.ts";
import { IDLE_CONTEXT } from "../../support/fakes/cloud-context.ts";
import { randomValue } from "../../support/fuzz/values.ts";
import { createAgentRunner } from "../../support/fakes/guest-programs.ts";

t.setTimeout(600_000);

const HOSTILE = ["__proto__", "x".repeat(8_000)];
/** A name that nothing has. */
const NOBODY = "nobody";
const MAX_DEPTH = 3;
const PASSWORD = "correct horse battery staple";

const { root, certified, client, cluster, run, tenant } = await openTwoTenants(t);
const { store, server } = cluster;
const { state } = store;
server.log = { ...server.log, error: (_text, fields) => t.comment(fields) };
const succeed = async (): Promise<void> => {};
const guest = { setPassword: succeed, changeKeys: succeed, quiesce: succeed, unquiesce: succeed, run: createAgentRunner() };
server.subsystems.guests = { get: () => guest as never };
server.subsystems.files = { ...server.subsystems.files, list: async () => ({ warnings: [] }) as never };

// In the other datacenter, they have a private image, which the cloud's token can reach.
const west = await startOtherCluster(t);
const westState = west.cluster.store.state;
const theirImage = { ...westState.volumes.get("debian-13")!, id: THEIRS, image: THEIRS, file: `image-${THEIRS}`, vdc: "east" };
westState.write({ table: "volumes", key: THEIRS, row: theirImage });
const westDriver = new RoostDriver({ cloud: west.cloud, clusterId: "home", ...IDLE_CONTEXT });
t.teardown(() => westDriver.close());

const OBJECT_TABLES = TABLE_NAMES.filter(
  (table) => TABLES[table].bookkeeping !== true && !["events", "audit", "history", "nodes"].includes(table),
);
const listRows = (): Map<string, RowChange> =>
  new Map(
    OBJECT_TABLES.flatMap((table) =>
      [...state.table(table).keys()].map((key) => [`${table} ${key}`, { table, key, row: state.table(table).get(key) } as RowChange]),
    ),
  );
const populated = listRows();
/** What each attempt starts from. */
let baseline = populated;
const theirRows = [...populated.values()].filter(({ row }) => JSON.stringify(row).includes(THEIRS));
const isShared = ({ table, row }: RowChange): boolean => table === "clouds" && row?.vdcs.includes(OURS) === true;
const theirIds = theirRows.flatMap((change) => (/^[0-9a-f-]{12,}$/.test(change.key) && !isShared(change) ? change.key : []));
const theirVolume = [...state.volumes.values()].find(({ vmId }) => vmId === state.vmIdByName.get(THEIRS))!;
const THEIR_REFERENCES = [
  ...theirIds,
  ...theirRows.flatMap(({ table, key }) => (table === "tasks" ? key : [])).slice(0, 1),
  `${THEIRS}-old`,
  `${THEIRS}/${THEIRS}`,
  volumeReference(theirVolume),
  "n2",
];

/** Returns the rows that differ from the baseline, and restores them. */
function undoChanges(): { before: RowChange | undefined; after: RowChange | undefined }[] {
  const now = listRows();
  const changes = [...new Set([...baseline.keys(), ...now.keys()])]
    .map((key) => ({ before: baseline.get(key), after: now.get(key) }))
    .filter(({ before, after }) => before?.row !== after?.row);
  for (const { before, after } of changes) state.write(before ?? { ...after!, row: null });
  return changes;
}

const RUNNING = `${OURS}-app-1`;
const TOTP_SECRET = "A".repeat(32);
const definition = { name: "new", vdc: OURS, cpus: 1, memoryMib: 64, disks: [{ sizeBytes: 2 ** 20 }] };
/** Valid values by field name. */
const FIELDS: Record<string, unknown> = {
  ...Object.fromEntries(["vm", "vdc", "volume", "service", "template", "image", "subscription"].map((field) => [field, OURS])),
  backup: OUR_BACKUP,
  backups: [OUR_BACKUP],
  store: "nas",
  task: [...state.tasks.values()].find(({ vdc }) => vdc === OURS)!.id,
  sizeBytes: 2 ** 21,
  certificateRequest: (await createKeyAndRequest()).requestPem,
  noFollow: true,
};
/** For the hosts, and for each kind of cloud. */
const DEFINITIONS = [
  definition,
  ...Object.entries({ [OURS]: "base", west: "debian-13", vc: "base" }).map(([target, targetImage]) => ({
    ...definition,
    disks: [],
    noNics: true,
    target,
    targetImage,
  })),
];
/** Requests for which those values are not enough. A function is called after the method's preparation. */
const REQUESTS: Record<string, object | object[] | (() => object)> = {
  ApplyService: DEFINITIONS.map((vm) => ({ definition: { name: "new", roles: [{ name: "app", vm: { ...vm, name: "" } }] } })),
  CancelTask: () => ({
    task: [...state.tasks.values()].find(({ endedAtMs, object }) => endedAtMs === null && object.name === RUNNING)!.id,
  }),
  ChangeGuestKeys: { vm: RUNNING, user: "root", sshKeys: [`ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI${"A".repeat(43)}`] },
  ConnectVm: { target: { vm: RUNNING, kind: "serial", noFollow: true } },
  CreateNatGateway: { name: "new", network: "spare", lan: "lan" },
  DeleteNetwork: { name: "spare" },
  RenameNetwork: { name: "spare", newName: "new" },
  DetachBackup: { vm: RUNNING },
  RunBulk: { startVm: [{ vm: OURS }] },
  DryRun: {
    method: "/roost.v1.VmService/StartVm",
    request: messageType("roost.v1.StartVmRequest").encode({ vm: OURS }).finish(),
  },
  EnableTotp: () => ({
    secret: TOTP_SECRET,
    password: PASSWORD,
    code: new TOTP({ secret: TOTP_SECRET }).generate({ timestamp: server.nowMs() }),
  }),
  GetBackupStore: { name: "nas" },
  GetPool: { name: "default" },
  MoveDisks: { vm: OURS, pool: "second" },
  SetGuestPassword: { vm: RUNNING, user: "root", password: PASSWORD },
  ExecGuest: { vm: RUNNING, command: ["true"] },
  DownloadGuestFile: { vm: RUNNING, path: "/etc/hosts" },
  UploadGuestFile: { vm: RUNNING, path: "/etc/motd" },
  UndeleteSnapshot: { snapshot: `${OURS}/expired` },
  StartTask: { vm: OURS, job: "check-disks" },
  CaptureImage: { name: "new", vdc: OURS, vm: OURS },
  ListLoginUsers: {},
  CreateConsoleTicket: { vm: RUNNING, kind: "serial" },
  CreatePeering: { name: "new", peer: "web" },
  CopySnapshot: { snapshot: `${OURS}/${OURS}`, name: "new" },
  ...Object.fromEntries(["GetSnapshot", "RollbackSnapshot", "DeleteSnapshot"].map((name) => [name, { snapshot: `${OURS}/${OURS}` }])),
  CreateCertificate: { name: "new", domains: ["example.org"], email: "ann@example.org" },
  CreateVpnPeer: { name: "new", vpn: OURS },
  ExplainConnection: { source: OURS, destination: RUNNING, traffic: "tcp/22" },
  ListInboundPaths: { vm: OURS },
  ListRelations: { kind: "vm", name: OURS },
  ListSnapshots: { vm: OURS },
  ReplaceDisks: { vm: OURS, disks: ["vda"] },
  SetFloatingIp: { name: OURS },
  SetSchedule: { name: OURS, cron: "@hourly" },
  ...Object.fromEntries(
    ["RestartVm", "PauseVm", "UnpauseVm", "ResumeVm", "SuspendVm", "QuiesceVm", "UnquiesceVm"].map((name) => [name, { vm: RUNNING }]),
  ),
  CreateFirewall: { name: "new", vms: [OURS] },
  CreateFloatingIp: { name: "new", network: OURS },
  CreateLoadBalancer: { name: "new", port: 80, vms: [OURS] },
  CreateSchedule: { name: "new", action: "stop", cron: "@daily", vms: [OURS] },
  CreateSnapshot: { name: "new", vm: OURS },
  CreateUser: { name: "new", grants: { vdcs: { [OURS]: "viewer" } } },
  CreateVm: DEFINITIONS.map((one) => ({ definitions: [one] })),
  DefineTemplate: DEFINITIONS.map((one) => ({ definition: one })),
  RestoreBackup: { backup: OURS, name: "new" },
  ScaleService: { service: OURS, counts: { app: 2 } },
  UndeleteVm: { vm: `${OURS}-old` },
  SetVm: { vm: OURS, definition: { ...definition, name: OURS } },
};

const findOurVm = (): Vm => state.vms.get(state.vmIdByName.get(OURS)!)!;
const pause = () => run("PauseVm", { vm: RUNNING });
const createSpareNetwork = () => run("CreateNetwork", { name: "spare", vdc: OURS });
const setPassword = () => run("SetPassword", { user: OURS, password: PASSWORD });

async function logIn(): Promise<RpcClient> {
  await setPassword();
  return client({ token: (await client({}).call("UserService", "Login", { user: OURS, password: PASSWORD }, LIMITS)).session });
}

/** What a method needs besides the populated cluster. It may return the client to call it with. */
const PREPARATIONS: Record<string, () => Promise<RpcClient | void>> = {
  CancelTask: async () => void (await send(root, findMethod("RestartVm"), { vm: RUNNING })),
  CreateHandoverLinks: logIn,
  CreateNatGateway: createSpareNetwork,
  CreateTotpSecret: setPassword,
  DeleteNetwork: createSpareNetwork,
  RenameNetwork: createSpareNetwork,
  DeleteVpn: () => run("DeleteVpnPeer", { name: OURS }),
  DetachBackup: () => run("AttachBackup", { backup: OUR_BACKUP, vm: RUNNING }),
  EnableTotp: setPassword,
  EndSession: logIn,
  async EnrollCertificates() {
    const vm = findOurVm();
    const row = { ...vm, definition: { ...vm.definition, firmware: "uefi-secure" as const } };
    state.write({ table: "vms", key: vm.id, row });
  },
  async FailOverVm() {
    const vm = findOurVm();
    state.write({ table: "vms", key: vm.id, row: { ...vm, homeNodeId: cluster.nodeIds[0]! } });
    const lost = { sourceLost: { generation: vm.generation, atMs: 0 }, failover: { by: "test" } };
    state.write({ table: "diskReplicas", key: vm.id, row: { vmId: vm.id, nodeId: null, disks: [], point: null, revision: 1, ...lost } });
  },
  async MoveDisks() {
    await store.propose(createPool({ name: "second", shared: true }), { actor: "test" });
    await run("SetVdc", { name: OURS, pools: ["default", "second"] });
  },
  async ResumeRestore() {
    const volume = state.volumes.get(findOurVm().definition.disks[0]!.volumeId!)!;
    state.write({ table: "volumes", key: volume.id, row: { ...volume, backing: { backupId: OUR_BACKUP, disk: "vda" } } });
  },
  ResumeVm: pause,
  DeleteUserToken: () => run("CreateUserToken", { user: OURS, name: OURS }),
  UndeleteBackups: () => run("DeleteBackups", { backups: [OUR_BACKUP] }),
  async UndeleteSnapshot() {
    const snapshot = [...state.snapshots.values()].find(({ kind, vdc }) => kind === "vm" && vdc === OURS)!;
    state.write({ table: "snapshots", key: snapshot.id, row: { ...snapshot, name: "expired", inTrash: true, expiredAtMs: store.nowMs } });
  },
  UndeleteVolume: () => run("DeleteVolume", { volume: OURS }),
  UnpauseVm: pause,
};

function buildRequests({ name, requestType }: Method): object[] {
  const values = { ...FIELDS, name: /^(?:Create|Clone|Copy|Capture)/.test(name) ? "new" : OURS } as Record<string, unknown>;
  const fields = messageType(requestType).fieldsArray.filter((field) => field.name in values);
  const given = REQUESTS[name] ?? Object.fromEntries(fields.map((field) => [field.name, values[field.name]]));
  return [typeof given === "function" ? (given as () => object)() : given].flat();
}

/** Each text field, as the fields that lead to it. */
function listTextFields(type: protobuf.Type, depth = 0): protobuf.Field[][] {
  return type.fieldsArray.flatMap((field) => {
    const inner = field.resolve().resolvedType;
    if (!(inner instanceof protobuf.Type) || field.map) return field.type === "string" && field.name !== "requestId" ? [[field]] : [];
    return depth < MAX_DEPTH ? listTextFields(inner, depth + 1).map((path) => [field, ...path]) : [];
  });
}

function withText(message: object, [field, ...rest]: readonly protobuf.Field[], text: string): object {
  const { name, repeated, map } = field!;
  const old = (message as Record<string, object[] | undefined>)[name];
  const value = rest.length === 0 ? text : withText((repeated ? old?.[0] : old) ?? {}, rest, text);
  return { ...message, [name]: map ? { [text]: text } : repeated ? [value] : value };
}

/** What of theirs a new or changed VM would get once it is placed. */
async function listUses({ id, definition }: Vm): Promise<string[]> {
  const uses: string[] = [];
  if (definition.ha.replicaNode === "n2") uses.push("keeps a replica on their node");
  for (const cloud of listAllowedClouds(state, definition)) {
    const offer = getOffer(cloud, definition);
    if (!offer.ok || Object.values(cloud.images).includes(offer.image) || offer.image === "debian-13") continue;
    const spec = newInstanceSpec({ vmId: id, image: offer.image });
    const isLaunched = cloud.driver !== "roost" || (await catchError(westDriver.launch(spec))) === null;
    if (isLaunched) uses.push(`boots image ${offer.image} in cloud ${cloud.name}`);
  }
  return uses;
}

/** Returns the error's text, or null if the call succeeded, and what it did wrong. */
async function attempt(method: Method, request: object, caller = tenant): Promise<{ error: string | null; faults: string[] }> {
  const { index } = state;
  const sent = JSON.stringify(request);
  const { response, error } = await send(caller, method, request).then(
    (answer) => ({ response: answer, error: null }),
    (thrown: unknown) => ({ response: null, error: asRoostError(thrown) }),
  );
  const changes = state.index === index ? [] : undoChanges();
  const seen = JSON.stringify([response, error?.fault, error?.hint, changes.map(({ after }) => after?.row)]);
  const leaked = [`${SECRET}-${THEIRS}`, THEIRS, ...theirIds].filter((text) => seen.includes(text) && !sent.includes(text));
  const isTheirs = (change: RowChange | undefined): boolean => /"vdc":"theirs"/.test(JSON.stringify(change?.row ?? null));
  const touched = changes.filter(({ before, after }) => theirRows.includes(before!) || isTheirs(after));
  const vms = changes.flatMap(({ after }) => (after?.table === "vms" ? (after.row ?? []) : []));
  return {
    error: error === null ? null : `${error.fault.kind}: ${error.message}`,
    faults: [
      ...(error?.fault.kind === "internal" ? [`fails with "${error.message.slice(0, 200)}"`] : []),
      ...leaked
        .slice(0, 1)
        .map((text) => `reveals or uses ${text}: …${seen.slice(Math.max(0, seen.indexOf(text) - 120), seen.indexOf(text) + 60)}…`),
      ...touched.slice(0, 1).map(({ before, after }) => `changes their ${(before ?? after)!.table}`),
      ...(await Promise.all(vms.map(listUses))).flat(),
    ],
  };
}

const isForTenants = ({ rule }: { rule: MethodRule }): boolean => rule.inVdc === true || rule.right === "user" || rule.right === "self";

await t.test("the other methods are denied", async (t) => {
  const allowed: string[] = [];
  for (const method of ALL_METHODS.filter((one) => !isForTenants(one) && one.rule.open !== true)) {
    const { error } = await attempt(method, {});
    // A stream may not have answered in time.
    if (error?.startsWith("denied") !== true && !(method.responseStream && error === null)) allowed.push(`${method.name}: ${error}`);
  }
  t.same(allowed, []);
});

/** These name another tenant on purpose, and have no effect on them. */
const OFFERS = new Set(["CreatePeering.peer", "SetUser.user"]);

/** `send` gives a stream only a moment, in which a busy machine may not have delivered its refusal. */
async function isRefusedLater(
  { service, name, requestStream, responseStream }: Method,
  request: object,
  caller: RpcClient,
): Promise<boolean> {
  if (!responseStream) return false;
  const limits = { signal: AbortSignal.timeout(LIMITS.timeoutMs) };
  const stream = requestStream
    ? caller.connect(service as never, name as never, { first: request as never, more: (async function* () {})() }, limits)
    : caller.watch(service as never, name as never, request as never, limits);
  const responses = stream[Symbol.asyncIterator]();
  const error = await catchError(responses.next());
  await responses.return?.();
  return error !== null;
}

/** @param isCovered true for the fields that another request of this method has covered */
async function sweepRequest(method: Method, valid: object, caller: RpcClient, isCovered: (field: string) => boolean): Promise<string[]> {
  const plain = await attempt(method, valid, caller);
  const faults = plain.faults.map((fault) => `${method.name} ${fault}`);
  if (plain.error !== null) faults.push(`${method.name} refuses the tenant's own request: ${plain.error}`);
  for (const path of listTextFields(messageType(method.requestType))) {
    const field = path.map(({ name }) => name).join(".");
    if (isCovered(field)) continue;
    const tryText = async (text: string): Promise<string | null> => {
      const outcome = await attempt(method, withText(valid, path, text), caller);
      faults.push(...outcome.faults.map((fault) => `${method.name} with ${field}=${text.slice(0, 60)} ${fault}`));
      // The request has named an object, which happens to have its vdc's name.
      if (outcome.error?.includes(`vdc ${THEIRS}`) === true && !/vdcs?$|peer$|sharedWith$/i.test(field))
        faults.push(`${method.name} with ${field}=${text.slice(0, 60)} names their vdc: ${outcome.error}`);
      return outcome.error;
    };
    const error = await tryText(THEIRS);
    // The response need not show that a name of theirs was resolved. A name that nothing has would then fail.
    const isResolved = error === null && !OFFERS.has(`${method.name}.${field}`) && (await tryText(NOBODY)) !== null;
    if (isResolved && !(await isRefusedLater(method, withText(valid, path, THEIRS), caller)))
      faults.push(`${method.name} accepts their ${field}`);
    const isReference =
      /(?:Ids?|ids|source|save|kernel|initrd|[nN]ode)$/.test(field) || (error !== plain.error && /not.found|denied|no /.test(error ?? ""));
    for (const text of [...HOSTILE, ...(isReference ? THEIR_REFERENCES : [])]) await tryText(text);
  }
  return faults;
}

await t.test("no field of a tenant's method reaches another tenant", async (t) => {
  const faults: string[] = [];
  // The timeline goes first. Later, it would repeat the names that the tenant has sent to other methods.
  const rank = ({ name }: Method): number => (name === "ListActivity" ? 0 : 1);
  for (const method of ALL_METHODS.filter(isForTenants).toSorted((a, b) => rank(a) - rank(b))) {
    const caller = (await PREPARATIONS[method.name]?.()) ?? tenant;
    baseline = listRows();
    for (const [i, valid] of buildRequests(method).entries())
      faults.push(...(await sweepRequest(method, valid, caller, (field) => i > 0 && !/target|cloud|image|source|network/i.test(field))));
    baseline = populated;
    undoChanges();
  }
  t.same(faults, []);
});

await t.test("no method shows a viewer a guest's secrets or a sealed one, whichever option is set", async (t) => {
  await create(root, "guest", "viewer");
  const viewer = await certified("guest");
  const leaks: string[] = [];
  for (const method of ALL_METHODS.filter(({ rule }) => rule.right === "viewer")) {
    const options = messageType(method.requestType).fieldsArray.filter(({ type }) => type === "bool");
    for (const option of [{}, ...options.map(({ name }) => ({ [name]: true }))]) {
      const seen = JSON.stringify(await send(viewer, method, { ...buildRequests(method)[0], ...option }).catch(asRoostError));
      if (seen.includes(GUEST_SECRET) || seen.includes("sealed:")) leaks.push(`${method.name} ${JSON.stringify(option)}`);
    }
  }
  undoChanges();
  t.same(leaks, []);
});

await t.test("a non-voting node that holds nothing changes nothing but its own row", async (t) => {
  const seed = Number(process.env["ROOST_SEED"] ?? 1);
  t.comment(`seed ${seed}`);
  const random = seededRandom(seed);
  const [holderId, nodeId] = cluster.nodeIds as [string, string];
  state.write({ table: "nodes", key: nodeId, row: { ...state.nodes.get(nodeId)!, role: "non-voter" } });
  // A node reports on the files in its pools.
  for (const pool of state.pools.values().toArray()) state.write({ table: "pools", key: pool.id, row: { ...pool, nodeIds: [holderId] } });
  baseline = listRows();
  const describeHolder = (): string => JSON.stringify(state.nodes.get(holderId));
  const holder = describeHolder();
  const known: Record<string, string[]> = {
    nodeId: [nodeId, holderId],
    executorId: [nodeId, holderId],
    vmId: [...state.vms.keys()],
    taskId: [...state.tasks.keys()],
    edgeId: [...state.edges.keys()],
    storeId: [...state.backupStores.keys()],
    backupId: [...state.vmBackups.keys()],
    path: ["0"],
  };
  const faults = new Set<string>();
  store.origin = nodeId;
  for (const type of Object.keys(COMMANDS) as CommandType[])
    for (let i = 0; i < (isNodeReport(type) ? 100 : 1); i++) {
      const fields = randomValue(COMMANDS[type].fields, random, (field) => known[field] ?? THEIR_REFERENCES) as Record<string, unknown>;
      const vm = state.vms.get(String(fields["vmId"]));
      const command = { ...fields, ...(vm && { generation: vm.generation }), type } as Command;
      // Only the offline recovery applies this; no peer accepts it from another.
      if (type !== "cluster.recover") await catchError(store.propose(command, { actor: `node:${nodeId}` }));
      for (const { before, after } of undoChanges()) faults.add(`${type} changes ${(before ?? after)!.table}`);
      if (describeHolder() !== holder) faults.add(`${type} changes another node`);
    }
  t.same([...faults], []);
});

t.test("every command with a VM definition has it checked", (t) => {
  const hasDefinition = (schema: SchemaNode): boolean => {
    if (schema === vmDefinitionSchema) return true;
    if (schema.kind === "object") return schema.fields.some(([, field]) => hasDefinition(field));
    if (schema.kind === "tagged") return [...schema.members.values()].some(hasDefinition);
    return "of" in schema && [schema.of].flat().some(hasDefinition);
  };
  const types = (Object.keys(COMMANDS) as CommandType[]).filter((type) => hasDefinition(COMMANDS[type].fields));
  t.ok(types.includes("vm.create"));
  t.same(
    types.filter((type) => COMMAND_SCOPES[type].definitions === null),
    [],
  );
  t.end();
});
