/**
 * Forwards a browser's API requests to another datacenter, if their query has `datacenter=NAME`. A browser cannot pin a CA, or call another origin.
 *
 * Only the dispatcher is exchanged, so REST, events, uploads, consoles and logins work as they do locally, and every response passes through this
 * version's message types. The only credential that is sent is the session that the user got by logging in there. This file cannot read a cloud's token.
 */
import { createHash } from "node:crypto";
import type { IncomingMessage } from "node:http";
import type { ApiDispatcher } from "../api/server.ts";
import { asRoostError, denied, notFound } from "../base/errors.ts";
import { newRequestId } from "../base/ids.ts";
import { createClient, type RpcClient } from "../base/rpc/client.ts";
import type { CallInfo } from "../base/rpc/grpc-call.ts";
import type { Method } from "../base/rpc/grpc-server.ts";
import { fetchPinnedCa } from "../base/rpc/pinned-ca.ts";
import { VOTER_NAME } from "../base/rpc/rpc.ts";
import type { DatacenterRef__Output, ListDatacentersResponse__Output } from "../gen/roost/v1/datacenter.ts";
import { callMethod, type Exchange, toCallInfo } from "./exchange.ts";
import { HttpError } from "./problem-details.ts";
import { DATACENTER_COOKIE_PREFIX, readSession } from "./session.ts";

export const DATACENTER_PARAM = "datacenter";

const CA_TIMEOUT_MS = 5_000;
/** Longer than a node waits for its cluster, so that its own error arrives first. */
const CALL_TIMEOUT_MS = 35_000;
/** The page that shows all datacenters should not wait that long for one of them. */
const OVERVIEW_TIMEOUT_MS = 5_000;

/** By fingerprint and endpoints, so an entry is never out of date. */
const certificates = new Map<string, string>();

type Caller = Pick<Exchange, "token" | "from" | "signal">;

/** Returns what replaces the local dispatcher, token and session cookie. The user must be logged in here, and must be able to see the datacenter. */
export async function openDatacenter(
  local: ApiDispatcher,
  caller: Caller,
  request: IncomingMessage,
  name: string,
): Promise<{ calls: ApiDispatcher; token: string | null; sessionCookie: string }> {
  const user = local.identifyUser(toCallInfo(caller, ""));
  if (user === null) throw denied("unauthenticated", "log in to this cluster before you open another datacenter");
  const path = "/roost.v1.DatacenterService/ListDatacenters";
  const { datacenters } = await callMethod<ListDatacentersResponse__Output>(local, caller, path, { consistency: "CONSISTENCY_STALE" });
  const datacenter = datacenters.find((one) => !one.local && one.name === name);
  if (datacenter === undefined) throw notFound("datacenter", name, "list datacenters with `roost datacenter list`");
  // A session is never sent to another CA than the one that issued it, nor used by the next user of this browser.
  const sessionCookie = DATACENTER_COOKIE_PREFIX + createHash("sha256").update(`${datacenter.caFingerprint} ${user}`).digest("base64url");
  const token = readSession(request, sessionCookie);
  const key = [datacenter.caFingerprint, ...datacenter.endpoints].join();
  const ca = certificates.get(key) ?? (await fetchPinnedCa(datacenter, CA_TIMEOUT_MS));
  certificates.set(key, ca);
  const requireLocalLogin = (): void => {
    if (local.identifyUser(toCallInfo(caller, "")) === null) throw denied("unauthenticated", "your session in this cluster has ended");
  };
  const connect = (): RpcClient => {
    const { endpoints } = datacenter;
    return createClient({ endpoints, tls: { ca }, serverName: VOTER_NAME, ...(token !== null && { token }) });
  };
  const methods = { get: (at: string) => forward(local.methods.get(at), at, { datacenter, connect, requireLocalLogin }) };
  // The age of the other cluster's state is not known here. Its event stream ends if the connection is lost.
  return { calls: { methods, identifyUser: () => user, toCallerError: asRoostError, ageMs: () => 0 }, token, sessionCookie };
}

interface Link {
  datacenter: DatacenterRef__Output;
  connect: () => RpcClient;
  requireLocalLogin: () => void;
}

/** Each call has a connection of its own, so that no user shares limits with another. */
function forward(local: Method | undefined, path: string, { datacenter, connect, requireLocalLogin }: Link): Method | undefined {
  if (local === undefined) return undefined;
  const [service, name] = path.replace("/roost.v1.", "").split("/") as [never, never];
  const timeoutMs = service === "DatacenterService" ? OVERVIEW_TIMEOUT_MS : CALL_TIMEOUT_MS;

  /** A refusal becomes 401 if logging in there would help. */
  const explain = async (client: RpcClient, thrown: unknown): Promise<never> => {
    const error = asRoostError(thrown);
    if (error.fault.kind !== "denied") throw error;
    const caller = await client.call("UserService", "GetCaller", {}, { timeoutMs }).catch(asRoostError);
    if (!(caller instanceof Error) || caller.fault.kind !== "denied") throw error;
    throw new HttpError(401, service === "UserService" ? error : denied("unauthenticated", `log in to datacenter ${datacenter.name}`));
  };

  async function* relay(open: (client: RpcClient) => AsyncIterable<unknown>): AsyncGenerator<unknown> {
    using client = connect();
    try {
      for await (const message of open(client)) {
        requireLocalLogin();
        yield message;
      }
    } catch (thrown) {
      await explain(client, thrown);
    }
  }

  async function* relayDuplex(requests: AsyncIterable<unknown>, { signal }: CallInfo): AsyncGenerator<unknown> {
    const rest = requests[Symbol.asyncIterator]();
    const both = { first: (await rest.next()).value as never, more: { [Symbol.asyncIterator]: () => rest as AsyncIterator<never> } };
    yield* relay((client) => client.connect(service, name, both, { signal }));
  }

  const codec = { decode: local.decode.bind(local), encode: local.encode.bind(local) };
  if (local.kind === "duplex")
    return { ...codec, kind: "duplex", call: (requests, info) => ({ answers: relayDuplex(requests, info), check: requireLocalLogin }) };
  if (local.kind === "stream")
    return {
      ...codec,
      kind: "stream",
      call: (request, { signal }) => relay((client) => client.watch(service, name, request as never, { signal })),
    };
  return {
    ...codec,
    kind: "unary",
    async call(request, { signal, acceptLoss = [], protectionLosses = [] }) {
      using client = connect();
      // The client may repeat the call on another node.
      const once = (request as { requestId?: string }).requestId === "" ? { requestId: newRequestId(Date.now()) } : {};
      return await client
        .call(service, name, { ...(request as object), ...once } as never, { timeoutMs, signal, acceptLoss, protectionLosses })
        .catch((thrown: unknown) => explain(client, thrown));
    },
  };
}
