/**
 * The REST API (API-1). Each method of src/api/methods.ts that has an address there can be called at it, with JSON in place of protocol buffers. Rights,
 * checks and answers are those of gRPC, because the same functions answer.
 */
import type { Calls } from "../api/server.ts";
import { invalid, RoostError } from "../base/errors.ts";
import type { Method } from "../base/rpc/grpc-server.ts";
import { EVENTS_PATH, resumedFrom, sendEvents } from "./events.ts";
import { type Exchange, infoOf, readBody, sendJson } from "./exchange.ts";
import { encodeRequest, FIELDS, type Mask, maskOf, type MethodTypes, parseBody, toJson, typesOf } from "./json.ts";
import { isFile, sendFile } from "./file.ts";
import { findRoute, type FoundRoute, hasBody, PREFIX } from "./routes.ts";

async function requestOf(exchange: Exchange, { route, fields }: FoundRoute, { request: type }: MethodTypes): Promise<Uint8Array> {
  const { request, url } = exchange;
  const query = Object.fromEntries([...new Set(url.searchParams.keys())].map((key) => [key, valuesIn(url.searchParams, key)]));
  const isInBody = hasBody(route.verb);
  if (isInBody && Object.keys(query).length > 0)
    throw invalid(Object.keys(query)[0] ?? "", `${route.verb} takes this field in its body, not in the address`);
  const given: Record<string, unknown> = isInBody ? parseBody(await readBody(exchange)) : query;
  for (const [name, value] of Object.entries(fields))
    if (given[name] !== undefined && given[name] !== value) throw invalid(name, `the address says ${JSON.stringify(value)}`);
  const id = request.headers["idempotency-key"];
  const once = typeof id === "string" && type.fields["requestId"] !== undefined ? { requestId: id } : {};
  const from = route.path === EVENTS_PATH ? resumedFrom(exchange) : null;
  const resumed = from === null ? {} : { fromRevision: from };
  return encodeRequest(type, { ...once, ...given, ...fields, ...resumed }, isInBody ? "body" : "query");
}

function valuesIn(query: URLSearchParams, key: string): string | string[] {
  const all = query.getAll(key);
  return all.length === 1 ? (all[0] ?? "") : all;
}

/** Takes the mask out of the query, because it is no field of the request. */
function takeMask(query: URLSearchParams, { response }: MethodTypes): Mask | null {
  const paths = query.getAll(FIELDS);
  query.delete(FIELDS);
  return paths.length === 0 ? null : maskOf(response, paths.join(","));
}

/** It is in the address and not in a header, because a node that does not know it must refuse the call, and not carry it out. */
const PLANS = `${PREFIX}/plan`;
const OPENAPI = `${PREFIX}/openapi.json`;

/** Answers a request under `PREFIX`. Throws what the caller has to be told, as long as nothing was sent. */
export async function answerRest(calls: Calls, exchange: Exchange): Promise<void> {
  if (exchange.url.pathname === OPENAPI) {
    // Strangers could keep this process busy with it.
    if (!exchange.isKnown) throw new RoostError({ kind: "denied", reason: "the description of the API is for users" }, "send a token");
    return sendJson(exchange, 200, (await import("./openapi.ts")).openApi());
  }
  const { pathname } = exchange.url;
  const isPlan = pathname.startsWith(`${PLANS}/`);
  const found = findRoute(exchange.request.method ?? "", isPlan ? PREFIX + pathname.slice(PLANS.length) : pathname);
  const { path } = found.route;
  const types = typesOf(path);
  const method = calls.methods.get(path);
  const info = infoOf(exchange, path);
  try {
    const mask = method?.kind === "unary" && found.route.verb === "GET" ? takeMask(exchange.url.searchParams, types) : null;
    const request = decodedBy(method, await requestOf(exchange, found, types));
    if (isPlan) {
      const { answer, ...rest } = await calls.plan(request, info);
      return sendJson(exchange, 200, { answer: toJson(types.response, answer as object), ...rest });
    }
    if (method?.kind === "stream") {
      const answers = method.call(request, info);
      return isFile(types.response)
        ? await sendFile(exchange, answers)
        : await sendEvents(calls, exchange, { path, answers, type: types.response });
    }
    if (method?.kind !== "unary") throw new Error(`${path} cannot be called over REST`);
    sendJson(exchange, 200, toJson(types.response, (await method.call(request, info)) as object, mask));
  } catch (thrown) {
    throw calls.faultOf(thrown, info);
  }
}

function decodedBy(method: Method | undefined, bytes: Uint8Array): unknown {
  return method !== undefined && "decode" in method ? method.decode(Buffer.from(bytes)) : null;
}
