/**
 * The REST API (API-1). Each method of src/api/methods.ts that has an address there can be called at it, with JSON in place of protocol buffers. Rights,
 * checks and answers are those of gRPC, because the same functions answer.
 */
import type { Calls } from "../api/server.ts";
import { denied, invalid } from "../base/errors.ts";
import type { Method } from "../base/rpc/grpc-server.ts";
import type { DryRunRequest__Output, DryRunResponse__Output } from "../gen/roost/v1/dry_run.ts";
import type { DryRunResult } from "../base/dry-run-result.ts";
import { EVENTS_PATH, resumedFrom, sendEvents } from "./events.ts";
import { type Exchange, infoOf, readBody, sendJson } from "./exchange.ts";
import { encodeRequest, FIELDS, type Mask, maskOf, type MethodTypes, parseBody, toJson, typesOf } from "../base/rpc/json.ts";
import { isFile, sendFile } from "./file.ts";
import { findRoute, type FoundRoute, hasBody, PREFIX } from "./routes.ts";

const CALL_OPTIONS = /^(?:name|request_?id|dry_?run|if_?revision|update_?mask)$/i;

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
  // JSON can tell an empty field from a missing one, so the body itself says which fields an update sets.
  const updateMask = Object.keys(given).filter((key) => !CALL_OPTIONS.test(key));
  const mask = type.fields["updateMask"] === undefined ? {} : { updateMask };
  return encodeRequest(type, { ...once, ...mask, ...given, ...fields, ...resumed }, isInBody ? "body" : "query");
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
const DRY_RUN = `${PREFIX}/dry-run`;
const DRY_RUN_METHOD = "/roost.v1.DryRunService/DryRun";
const OPENAPI = `${PREFIX}/openapi.json`;

/** Answers a request under `PREFIX`. Throws what the caller has to be told, as long as nothing was sent. */
export async function answerRest(calls: Calls, exchange: Exchange): Promise<void> {
  if (exchange.url.pathname === OPENAPI) {
    // Strangers could keep this process busy with it.
    if (!exchange.isKnown) throw denied("the description of the API is for users", "send a token");
    return sendJson(exchange, 200, (await import("./openapi.ts")).openApi());
  }
  const { pathname } = exchange.url;
  const isDryRun = pathname.startsWith(`${DRY_RUN}/`);
  const found = findRoute(exchange.request.method ?? "", isDryRun ? PREFIX + pathname.slice(DRY_RUN.length) : pathname);
  const { path } = found.route;
  const types = typesOf(path);
  const method = calls.methods.get(path);
  const info = infoOf(exchange, path);
  try {
    const mask = method?.kind === "unary" && found.route.verb === "GET" ? takeMask(exchange.url.searchParams, types) : null;
    const bytes = await requestOf(exchange, found, types);
    if (isDryRun) return sendJson(exchange, 200, await callDryRun(calls, exchange, { method: path, request: Buffer.from(bytes) }));
    const request = decodedBy(method, bytes);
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

async function callDryRun(calls: Calls, exchange: Exchange, request: DryRunRequest__Output): Promise<DryRunResult> {
  const method = calls.methods.get(DRY_RUN_METHOD);
  if (method?.kind !== "unary") throw new Error(`${DRY_RUN_METHOD} is not served`);
  const { response, ...result } = (await method.call(request, infoOf(exchange, DRY_RUN_METHOD))) as DryRunResponse__Output;
  const type = typesOf(request.method).response;
  return { response: response === undefined ? null : toJson(type, type.toObject(type.decode(response), { longs: Number })), ...result };
}

function decodedBy(method: Method | undefined, bytes: Uint8Array): unknown {
  return method?.decode(Buffer.from(bytes)) ?? null;
}
