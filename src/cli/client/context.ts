/** Which cluster is called, and as which user: from a context file, or by the local socket. */
import { denied, invalid, RoostError } from "../../base/errors.ts";
import type { CallLimits, RpcClient } from "../../base/rpc/client.ts";
import { CONFIG_RULES, socketPath } from "../../model/node/config.ts";
import { formatDuration } from "../../base/units.ts";
import { isFresh, renewForCurrentCa, refreshContext } from "./context-refresh.ts";
import { guardDryRun, type Io } from "../io.ts";
import { withCaMismatchHint } from "./ca-mismatch.ts";
import { toYaml } from "../output/format.ts";

/** A cluster, and a user of it. `roost context issue` and `roost user token create --out` write such files. */
export interface ContextFile {
  name: string;
  /** `host:port` of the nodes' APIs. Any of them will do, and those that do not answer are skipped. */
  endpoints: string[];
  /** PEM texts. */
  ca: string;
  /** Absent if the context has a token instead, or gets one from elsewhere. */
  cert?: string;
  key?: string;
  /** An API token. */
  token?: string;
  /** Node ids at the last refresh, and its wall-clock ms (context-refresh.ts). If absent, any node with a certificate is trusted. */
  nodes?: string[];
  /** Those of them that vote. A token is sent only to these. */
  voters?: string[];
  seenMs?: number;
}

export function contextsDir(io: Io): string {
  return `${io.env["XDG_CONFIG_HOME"] ?? `${io.homeDir}/.config`}/roost`;
}

const CONTEXT_HINT = "roost context issue --out FILE makes one";

export async function readContext(io: Io, path: string): Promise<ContextFile> {
  let text: string;
  try {
    text = await io.readFile(path);
  } catch (error) {
    throw new RoostError({ kind: "not-found", what: "context file", name: path }, CONTEXT_HINT, { cause: error });
  }
  const { readYaml } = await import("../../base/text/yaml.ts");
  const value = readYaml(path, text, CONTEXT_HINT) as Partial<ContextFile> | null;
  const { name = "default", endpoints, ca, cert, key, token, nodes, voters, seenMs } = value ?? {};
  if (!Array.isArray(endpoints) || endpoints.length === 0 || typeof ca !== "string")
    throw invalid(path, "is not a context file: expected endpoints, ca, and cert with key, or token", CONTEXT_HINT);
  return {
    name: String(name),
    endpoints: endpoints.map(String),
    ca,
    ...(typeof cert === "string" && typeof key === "string" ? { cert, key } : {}),
    ...(typeof token === "string" ? { token } : {}),
    ...(Array.isArray(nodes) ? { nodes: nodes.map(String), seenMs: Number(seenMs) || 0 } : {}),
    ...(Array.isArray(voters) ? { voters: voters.map(String) } : {}),
  };
}

export async function serializeContext(context: ContextFile): Promise<string> {
  return toYaml(context);
}

/** The context that was chosen with `roost context use`; null for the local socket. */
export async function currentContext(io: Io): Promise<string | null> {
  const name = await io.readFile(`${contextsDir(io)}/current`).catch(() => "");
  return name.trim() === "" ? null : name.trim();
}

export interface Target {
  endpoints: string[];
  tls?: { ca: string; cert?: string; key?: string };
  token?: string;
  /** The only nodes that may answer; absent: any. */
  nodes?: string[];
  /** The context that it is from. */
  file?: { path: string; context: ContextFile };
  /** How this target was chosen, for messages. */
  from: string;
}

export interface TargetFlags {
  context?: string;
  socket?: string;
  data?: string;
  /** With an API token. */
  tokenFile?: string;
}

const TOKEN_VARIABLE = "ROOST_API_TOKEN";

/** The API token that is used instead of the context's own; null: none was given. */
async function readApiToken(io: Io, { tokenFile }: TargetFlags): Promise<string | null> {
  const file = tokenFile ?? io.env[`${TOKEN_VARIABLE}_FILE`];
  const text = file === undefined || file === "" ? io.env[TOKEN_VARIABLE] : file === "-" ? await io.readStdin() : await io.readFile(file);
  return text === undefined || text.trim() === "" ? null : text.trim();
}

/**
 * The first that is given counts: --socket, --data, --context, ROOST_CONTEXT, ROOST_SOCKET, the socket in ROOST_DATA, `roost context use`, the
 * default socket. A context with a slash is a path, otherwise a name in the config directory.
 */
export async function resolveTarget(io: Io, flags: TargetFlags): Promise<Target> {
  if (flags.socket !== undefined) return { endpoints: [absolute(flags.socket)], from: "--socket" };
  if (flags.data !== undefined) return { endpoints: [absolute(socketPath(flags.data))], from: "--data" };
  const flag = flags.context;
  const chosen = flag ?? io.env["ROOST_CONTEXT"];
  const token = await readApiToken(io, flags);
  if (chosen !== undefined && chosen !== "")
    return fromFile(io, { chosen, token, from: flag === undefined ? "ROOST_CONTEXT" : "--context" });
  const socket = io.env["ROOST_SOCKET"];
  if (socket !== undefined && socket !== "") return { endpoints: [absolute(socket)], from: "ROOST_SOCKET" };
  const data = io.env["ROOST_DATA"];
  if (data !== undefined && data !== "") return { endpoints: [absolute(socketPath(data))], from: "ROOST_DATA" };
  const current = await currentContext(io);
  if (current !== null) return fromFile(io, { chosen: current, token, from: "roost context use" });
  if (token !== null) {
    throw invalid(
      "",
      "an API token was given, and no context says where the cluster is",
      "`roost user token create --out FILE` writes both into one file, for --context FILE or ROOST_CONTEXT",
    );
  }
  return { endpoints: [socketPath(CONFIG_RULES.data.initial)], from: "the default" };
}

async function fromFile(io: Io, { chosen, token: given, from }: { chosen: string; token: string | null; from: string }): Promise<Target> {
  const path = chosen.includes("/") ? chosen : `${contextsDir(io)}/${chosen}.yaml`;
  const context = await readContext(io, path);
  if (io.isWorldReadable(path)) io.err(`warning: other users of this machine can read the key in ${path}: chmod 600 ${path}\n`);
  const { endpoints, ca, cert, key, voters } = context;
  const token = given ?? context.token;
  if (token === undefined && (cert === undefined || key === undefined))
    throw invalid(path, "has neither a certificate with its key nor a token", CONTEXT_HINT);
  if (token === undefined) await warnIfExpiring(io, context, path);
  const nodes = token === undefined ? context.nodes : (voters ?? context.nodes);
  return {
    endpoints,
    tls: token === undefined && cert !== undefined && key !== undefined ? { ca, cert, key } : { ca },
    ...(token === undefined ? {} : { token }),
    ...(nodes === undefined ? {} : { nodes }),
    file: { path, context },
    from: `${from} (${path})`,
  };
}

/** When the context's certificate ends, wall clock ms, and its user. Null if it cannot be read; then TLS reports what is wrong. */
export async function readContextCertificate({ cert }: Pick<ContextFile, "cert">): Promise<{ user: string; endsMs: number } | null> {
  if (cert === undefined) return null;
  const { X509Certificate } = await import("node:crypto");
  try {
    const { subject, validToDate } = new X509Certificate(cert);
    return { user: /^CN=user:(.*)$/m.exec(subject)?.[1] ?? "", endsMs: validToDate.getTime() };
  } catch {
    return null;
  }
}

const EXPIRY_WARNING_MS = 30 * 86_400_000;

/** Users' certificates are not renewed automatically, because their owners decide where the keys are. */
async function warnIfExpiring(io: Io, context: ContextFile, path: string): Promise<void> {
  const certificate = await readContextCertificate(context);
  if (certificate === null) return;
  const { user, endsMs } = certificate;
  const leftMs = endsMs - io.nowMs();
  const issue = `roost context issue --user ${user}`;
  if (leftMs <= 0) {
    throw denied(
      `the certificate in ${path} ended ${formatDuration(-leftMs)} ago by this machine's clock`,
      `\`${issue}\`, run as root on a node or with a valid context, makes a new one`,
    );
  }
  if (leftMs > EXPIRY_WARNING_MS) return;
  io.err(
    `warning: the certificate in ${path} ends in ${formatDuration(leftMs)}; until then you can use it for \`${issue}\`, which makes a new one\n`,
  );
}

function absolute(path: string): string {
  return path.startsWith("/") || path.startsWith(".") ? path : `./${path}`;
}

/** gRPC is loaded only here, so that help and completion start fast. */
export async function connect({ endpoints, tls, token, nodes }: Target): Promise<RpcClient> {
  const { createClient } = await import("../../base/rpc/client.ts");
  const client = createClient({ endpoints, tls, ...(token === undefined ? {} : { token }), ...(nodes === undefined ? {} : { nodes }) });
  return tls === undefined ? client : withCaMismatchHint(client, endpoints, tls.ca);
}

/** Asks the nodes for the members of the cluster, if the last time is long ago. The user notices nothing of this. */
export async function refreshIfStale(io: Io, { file, ...target }: Target): Promise<void> {
  if (file === undefined || isFresh(file.context, io.nowMs())) return;
  const { createClient } = await import("../../base/rpc/client.ts");
  const known = await refreshContext(file.context, io.nowMs(), (endpoint) => createClient({ ...target, endpoints: [endpoint] }));
  const context = await withCurrentCa(known, target);
  // The file may be in a directory that this user cannot write.
  await io.writeFile(file.path, await serializeContext(context)).catch(() => {});
}

/** The same context, if the nodes that vote do not answer. It is tried again at the next refresh. */
async function withCurrentCa(context: ContextFile, target: Omit<Target, "file">): Promise<ContextFile> {
  const { voters = [], endpoints } = context;
  if (target.token !== undefined || voters.length === 0) return context;
  const { createClient } = await import("../../base/rpc/client.ts");
  const client = createClient({ ...target, endpoints, nodes: voters });
  return await renewForCurrentCa(context, client)
    .catch(() => context)
    .finally(() => client.close());
}

/** The id of a key that only this process has. */
const FAILOVER_CERT_TTL_MS = 30 * 24 * 3_600_000;

/** Returns a client that fails over to other nodes; over a socket it obtains a certificate for that. The caller must close it. */
export async function connectWithFailover(
  io: Io,
  flags: TargetFlags,
  { client, limits }: { client: RpcClient; limits: CallLimits },
): Promise<RpcClient> {
  const { createClient } = await import("../../base/rpc/client.ts");
  const target = await failoverTarget(io, flags, { client, limits }).catch(async (thrown: unknown) => {
    // A node that does not vote gives out no certificates. Its own socket is all that root has there.
    if (thrown instanceof RoostError && thrown.fault.kind === "precondition") return await resolveTarget(io, flags);
    throw thrown;
  });
  return guardDryRun(io, createClient(target));
}

/** A client of exactly one node, even if a context names several. The caller must close it. */
export async function connectToNode(
  io: Io,
  flags: TargetFlags,
  session: { client: RpcClient; limits: CallLimits },
  node: { id: string; apiAddress: string },
): Promise<RpcClient> {
  const { createClient } = await import("../../base/rpc/client.ts");
  return guardDryRun(
    io,
    createClient({ ...(await failoverTarget(io, flags, session)), endpoints: [node.apiAddress], serverName: node.id }),
  );
}

async function failoverTarget(
  io: Io,
  flags: TargetFlags,
  { client, limits }: { client: RpcClient; limits: CallLimits },
): Promise<Omit<Target, "file" | "from">> {
  const { file: _file, from: _from, ...target } = await resolveTarget(io, flags);
  if (target.tls !== undefined) return target;
  const { createKeyAndRequest } = await import("../../base/crypto/certificate-request.ts");
  const { keyPem: key, requestPem: certificateRequest } = await createKeyAndRequest();
  // The certificate is for the caller: root of this node.
  const request = { user: "", certificateRequest, ttlMs: FAILOVER_CERT_TTL_MS };
  const { endpoints, caCertificate: ca, certificate: cert } = await client.call("ClusterService", "IssueCertificate", request, limits);
  return { endpoints: [...target.endpoints, ...endpoints], tls: { ca, cert, key } };
}
