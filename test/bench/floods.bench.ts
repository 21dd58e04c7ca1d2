/**
 * The memory of an agent under short floods by a stranger, a worker and a user, as a multiple of what it had before.
 * `npm run bench -- floods [PART OF A NAME] [BINARY]`. Each flood meets an agent that was just started, on loopback.
 */
// @smoke passwords
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http2, { type ClientHttp2Session } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { BINARY } from "../../scripts/lab/binary.ts";
import { socketPath } from "../../src/model/node/config.ts";
import { createKeyAndRequest } from "../../src/base/crypto/certificate-request.ts";
import { frameMessage } from "../../src/base/rpc/grpc-call.ts";
import { createClient } from "../../src/base/rpc/client.ts";
import { serviceDefinition } from "../../src/base/rpc/rpc.ts";
import { MIGRATION_METHOD } from "../../src/agent/migration/protocol.ts";
import { parseToken } from "../../src/cluster/joining/tokens.ts";
import { findRunningAgent } from "../../src/daemon/startup/pid-file.ts";
import { GENERATION_KEY, LEVEL_KEY } from "../../src/raft/transport/generation.ts";
import { PROGRAM_LEVEL } from "../../src/state/feature-levels.ts";

const [only = "", binary = BINARY] = process.argv.slice(2);
const API = 27_710;
const PEERS = 27_711;
const WEB = 27_712;
const FLOOD_MS = 4_000;
const LIMITS = { timeoutMs: 60_000 };
const MIB = 2 ** 20;
const data = mkdtempSync(join(tmpdir(), "roost-floods-"));
const roost = (...words: string[]): unknown =>
  spawnSync(binary, [...words, "--data", data], { stdio: "ignore", env: { ...process.env, ROOST_ETC: join(data, "etc") } });
const up = (): unknown => roost("up", "--name", "n1", "--listen", `127.0.0.1:${API}`, "--driver", "simulated", "--guardian", "none");

interface Flood {
  port: number;
  path: string;
  connections: number;
  /** On each connection. Nobody reads their answers. */
  calls: number;
  tls?: { cert: string; key: string };
  headers?: Record<string, string>;
  body?: Buffer;
  /** The request is never finished. */
  isHalf?: true;
}

function half(bytes: number): Pick<Flood, "body" | "isHalf"> {
  return { body: frameMessage(Buffer.alloc(bytes)).subarray(0, bytes), isHalf: true };
}

function begin({
  port,
  path,
  connections,
  calls,
  tls,
  headers,
  body = frameMessage(Buffer.alloc(0)),
  isHalf,
}: Flood): ClientHttp2Session[] {
  return Array.from({ length: connections }, () => {
    const session = http2.connect(`https://127.0.0.1:${port}`, { ...tls, rejectUnauthorized: false, maxSessionMemory: 4_000 });
    session.on("error", () => {});
    for (let i = 0; i < calls; i++) {
      const stream = session.request({ ":method": "POST", ":path": path, "content-type": "application/grpc", ...headers });
      stream.on("error", () => {});
      if (isHalf === true) stream.write(body);
      else if (stream.writable) stream.end(body);
    }
    return session;
  });
}

async function prepared(): Promise<Record<string, Flood>> {
  const root = createClient({ endpoints: [socketPath(data)] });
  for (const role of ["admin", "operator"]) await root.call("UserService", "CreateUser", { name: role, grants: { role } }, LIMITS);
  const definitions = Array.from({ length: 200 }, (_, i) => ({ name: `vm${i}`, cpus: 1, memoryMib: 16, noNics: true }));
  await root.call("VmService", "CreateVm", { definitions, stopped: true }, LIMITS);
  const { keyPem: key, requestPem: certificateRequest } = await createKeyAndRequest();
  const issued = await root.call("ClusterService", "IssueCertificate", { user: "operator", certificateRequest }, LIMITS);
  const { token } = await root.call("UserService", "CreateUserToken", { user: "operator", name: "t" }, LIMITS);
  const { id: tokenId, secret: tokenSecret } = parseToken((await root.call("ClusterService", "CreateToken", {}, LIMITS)).token);
  const place = { nodeName: "w", apiAddress: "127.0.0.1:1", peerAddress: "127.0.0.1:2", level: PROGRAM_LEVEL };
  const joined = await root.call("InternalMembershipService", "Join", { tokenId, tokenSecret, certificateRequest, ...place }, LIMITS);
  root.close();
  const user = { port: API, tls: { cert: issued.certificate, key } };
  const worker = {
    tls: { cert: joined.certificate, key },
    headers: { [GENERATION_KEY]: "1", [LEVEL_KEY]: String(PROGRAM_LEVEL) },
    connections: 4,
    calls: 10,
  };
  const rest = { port: WEB, headers: { authorization: `Bearer ${token}` } };
  const get = { ...rest, headers: { ...rest.headers, ":method": "GET" } };
  const once = { connections: 1, calls: 1 };
  const vms = serviceDefinition("roost.v1.VmService");
  const call = (method: string, request: object): { path: string; body: Buffer } => ({
    path: vms[method]!.path,
    body: frameMessage(vms[method]!.requestSerialize(request)),
  });
  const many = { definitions: Array.from({ length: 400_000 }, () => ({})) };
  const send = serviceDefinition("roost.internal.v1.Peer")["SendFrames"]!.path;
  return {
    "stranger, half requests": { port: API, path: "/roost.v1.InternalMembershipService/Join", connections: 300, calls: 4, ...half(16_000) },
    "stranger, half requests by REST": { port: WEB, path: "/v1/login", connections: 100, calls: 100, ...half(16_000) },
    "stranger, passwords": {
      port: WEB,
      path: "/v1/login",
      connections: 50,
      calls: 50,
      body: Buffer.from('{"user":"admin","password":"x"}'),
    },
    "stranger, the page": { port: WEB, path: "/", headers: { ":method": "GET" }, connections: 100, calls: 100 },
    "stranger, port for nodes": { port: PEERS, path: send, connections: 300, calls: 4, ...half(16_000) },
    "worker, half frames": { ...worker, port: PEERS, path: send, ...half(7 * MIB) },
    "worker, half migrations": { ...worker, port: API, path: MIGRATION_METHOD, calls: 60, ...half(MIB) },
    "user, half requests": { ...user, path: vms["ListVms"]!.path, connections: 30, calls: 10, ...half(3 * MIB) },
    "user, streams": { ...user, path: "/roost.v1.ClusterService/WatchEvents", connections: 60, calls: 250 },
    "user, streams by REST": { ...get, path: "/v1/events", connections: 100, calls: 100 },
    "user, unread answers": { ...user, ...call("ListVms", {}), connections: 8, calls: 250 },
    "user, unread answers by REST": { ...get, path: "/v1/vms", connections: 10, calls: 100 },
    "user, a long name": { ...user, ...once, ...call("GetVm", { vm: "x".repeat(MIB) }) },
    "user, many parts": { ...user, ...once, ...call("CreateVm", many) },
    "user, many parts by REST": { ...rest, ...once, path: "/v1/vms", body: Buffer.from(JSON.stringify(many)) },
  };
}

try {
  up();
  for (const [name, flood] of Object.entries(await prepared())) {
    if (!name.includes(only)) continue;
    roost("down", "--no-park");
    up();
    const { pid } = (await findRunningAgent(data))!;
    const mib = (field: string): number =>
      Number(new RegExp(`${field}:\\s+(\\d+)`).exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1024;
    // The kernel forgets the highest value so far.
    writeFileSync(`/proc/${pid}/clear_refs`, "5");
    const before = mib("VmRSS");
    const sessions = begin(flood);
    await sleep(FLOOD_MS);
    const root = createClient({ endpoints: [socketPath(data)], connectMs: LIMITS.timeoutMs });
    const askedMs = performance.now();
    await root.call("ClusterService", "GetCluster", {}, LIMITS).finally(() => root.close());
    const waited = `root waited ${Math.round(performance.now() - askedMs)} ms`;
    process.stdout.write(`${name.padEnd(34)} ${before.toFixed(0)} MiB × ${(mib("VmHWM") / before).toFixed(2)}, ${waited}\n`);
    for (const session of sessions) session.destroy();
  }
} finally {
  roost("down", "--no-park", "--all");
  rmSync(data, { recursive: true, force: true });
}
