/** A cluster in memory with one or more ready nodes, and the API's context over it. */
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { newId, newSecret } from "../../../src/base/ids.ts";
import { RoostError } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { type Identity, localRootIdentity } from "../../../src/api/auth/authenticate.ts";
import type { CallContext, ServerContext } from "../../../src/api/context.ts";
import { scopeStore } from "../../../src/api/auth/vdc-scope.ts";
import { resolveAddresses, withNewAddress } from "../../../src/cluster/joining/addresses.ts";
import { buildChain, type Ca, createCa, createKeyAndRequest, issueCertificate } from "../../../src/cluster/certificates/ca.ts";
import { snapshotTables } from "../../../src/cluster/persistence/digest.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import { Vault } from "../../../src/cluster/secrets/vault.ts";
import { MemoryStore } from "../cluster/memory-store.ts";
import { type TlsIdentity, VOTER_NAME } from "../../../src/base/rpc/rpc.ts";
import type { Inspection } from "../../../src/model/health/doctor.ts";
import type { AuditEntry } from "../../../src/model/access/audit.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { createIdleDialer, createIdleSubsystems } from "./idle-subsystems.ts";
import { splitListen } from "../../../src/base/host-port.ts";
import { createToken } from "../cluster/commands.ts";
import { CodeThrottle, LoginThrottle } from "../../../src/api/auth/login-throttle.ts";
import type { FenceDevices } from "../../../src/api/subsystems.ts";

/** 2048 MiB, of which 256 are the node's own: 1792 MiB for VMs. */
export function nodeInfo(changes: Partial<NodeInfo> = {}): NodeInfo {
  return {
    bootId: "boot-1",
    level: PROGRAM_LEVEL,
    version: "0.1.0",
    driver: "simulated",
    hypervisor: "simulated 1.0",
    arch: "x86_64",
    hardwareAccelerated: false,
    cpus: 4,
    cpuModel: "test",
    memoryMib: 2048,
    reserveMib: 256,
    guardian: "test",
    pools: [],
    bridges: ["br0"],
    ...changes,
  };
}

export interface TestCluster {
  store: MemoryStore;
  ca: Ca;
  clusterId: string;
  /** Ids of n1, n2, … */
  nodeIds: string[];
  stops: { parkMs: number; actor: string }[];
  /** What nodes answer when they are asked what is there; nothing by default. */
  inspections: Map<string, Inspection>;
  /** What power devices say: all on unless a test says otherwise. */
  fencing: FenceDevices;
  server: ServerContext;
  /** A call's context for somebody; the local root by default. */
  as(identity?: Identity): CallContext;
  /** TLS files of a node or user, signed by this cluster's CA. */
  identity(subject: Parameters<typeof issueCertificate>[2]["subject"], ttlMs?: number): Promise<TlsIdentity>;
}

function nothing(nodeId: string): Inspection {
  return {
    nodeId,
    domains: [],
    hypervisorProblem: "",
    registrations: [],
    keeperProblem: "",
    volumes: [],
    missingPools: [],
    sessions: 0,
  };
}

/** `id` mints every id of the cluster; golden files pass one that counts, and a time at which its CA was made. */
export async function testCluster(nodes = 1, id: () => string = newId, nowMs = Date.now()): Promise<TestCluster> {
  const clusterId = id();
  const nodeIds = Array.from({ length: nodes }, id);
  const first = nodeIds[0] ?? "";
  const store = new MemoryStore(first);
  const ca = await createCa({ clusterId, nowMs, serial: newSecret(16) });
  const joining = (i: number) => ({
    id: nodeIds[i] ?? "",
    name: `n${i + 1}`,
    zone: "",
    labels: {},
    apiAddress: `10.0.0.${i + 1}:7710`,
    peerAddress: `10.0.0.${i + 1}:7711`,
    level: PROGRAM_LEVEL,
  });
  await store.propose(
    {
      type: "cluster.init",
      level: PROGRAM_LEVEL,
      clusterId,
      name: "lab",
      caCertificate: ca.certificatePem,
      caKey: ca.keyPem,
      node: joining(0),
    },
    { actor: "user:root@n1" },
  );
  for (let i = 0; i < nodes; i++) {
    const nodeId = nodeIds[i] ?? "";
    if (i > 0) {
      await store.propose(createToken(`token-${i}`, { secretHash: "x", ttlMs: 1000 }), { actor: "test" });
      await store.propose({ type: "node.join", tokenId: `token-${i}`, secretHash: "x", node: joining(i) }, { actor: "test" });
      await store.propose({ type: "node.join-confirm", nodeId }, { actor: `node:${nodeId}` });
    }
    store.origin = nodeId;
    await store.propose(
      {
        type: "node.hello",
        nodeId,
        info: nodeInfo(),
        parkRevision: 0,
        apiAddress: joining(i).apiAddress,
        peerAddress: joining(i).peerAddress,
      },
      { actor: `node:${nodeId}` },
    );
    store.origin = first;
  }
  const stops: TestCluster["stops"] = [];
  const inspections: TestCluster["inspections"] = new Map();
  const fencing: TestCluster["fencing"] = { validate: () => Promise.resolve([]), power: () => Promise.resolve("on") };
  const inspect = async (nodeId: string) => inspections.get(nodeId) ?? nothing(nodeId);
  const notes: AuditEntry[] = [];
  const server: ServerContext = {
    store,
    nodeId: first,
    arch: "x86_64",
    nowMs: () => Date.now(),
    newId: id,
    newSecret,
    vault: new Vault(first, newKeyPair()),
    log: silentLogger,
    localAudit: { add: (entry) => void notes.push(entry), read: () => Promise.resolve(notes) },
    loginThrottle: new LoginThrottle(),
    codeThrottle: new CodeThrottle(),
    dialer: { ...createIdleDialer(), inspect: ({ id }) => inspect(id), readClock: async () => server.nowMs() },
    subsystems: createIdleSubsystems(),
  };
  const { consensus, daemon, vms, volumes, external } = server.subsystems;
  consensus.lastEntry = async () => ({ lastIndex: store.state.index, lastTerm: store.state.term });
  consensus.snapshotTables = () => snapshotTables(store.state);
  daemon.readLog = async function* ({ lines }) {
    for (let i = 1; i <= Math.min(lines, 3); i++) yield { timeMs: i * 1_000, level: "info", text: `line ${i}` };
  };
  daemon.stop = async (request) => void stops.push(request);
  daemon.readdress = async (address, { check, commit }) => {
    const to = withNewAddress(resolveAddresses(splitListen("10.0.0.1"), splitListen("10.0.0.1")), address);
    await check(to);
    await commit(to);
  };
  vms.inspect = () => inspect(first);
  vms.describeUnmanaged = (name) => Promise.reject(new RoostError({ kind: "not-found", what: "domain", name }));
  volumes.read = async function* () {
    yield { data: Buffer.from("image"), totalBytes: 5 };
  };
  volumes.upload = ({ offset, data }) => Promise.resolve(offset + data.length);
  external.findPublished = ({ baseUrl, file, maker }) =>
    Promise.resolve({ source: baseUrl + file("amd64"), checksum: "ab".repeat(32), trust: `the checksum is from ${maker}'s list` });
  server.subsystems.fencing = { validate: (...asked) => fencing.validate(...asked), power: (...asked) => fencing.power(...asked) };
  server.subsystems.imports = {
    describe: () => Promise.resolve([]),
    inspect: () => Promise.resolve([]),
    permit: () => Promise.resolve(""),
  };
  return {
    store,
    ca,
    clusterId,
    nodeIds,
    stops,
    inspections,
    fencing,
    server,
    as: (identity = localRootIdentity(store.view(), first)) => ({
      ...server,
      store: scopeStore(store, identity, "this"),
      identity,
      from: "",
      fingerprint: () => "asked",
      authorizedAt: 0,
      reauthenticate: () => {},
      deadlineMs: Infinity,
      signal: new AbortController().signal,
    }),
    async identity(subject, ttlMs = 3_600_000) {
      const { keyPem, requestPem } = await createKeyAndRequest();
      const row = subject.kind === "node" ? store.view().nodes.get(subject.nodeId) : undefined;
      const names = [VOTER_NAME, "127.0.0.1", ...(row === undefined ? [] : [splitListen(row.apiAddress).host])];
      const cert = await issueCertificate(ca, requestPem, { subject, names, nowMs: Date.now(), ttlMs, serial: newSecret(16) });
      return { ca: ca.certificatePem, cert: buildChain(cert, ca.certificatePem), key: keyPem };
    },
  };
}
