/**
 * The REST API. Every method with a route in src/api/methods.ts is available with JSON instead of protocol buffers. The same handlers serve
 * gRPC, so permissions, validation and responses are identical.
 */
import type { ApiDispatcher } from "../api/server.ts";
import { denied, invalid } from "../base/errors.ts";
import type { Method } from "../base/rpc/grpc-server.ts";
import type { DryRunRequest__Output, DryRunResponse__Output } from "../gen/roost/v1/dry_run.ts";
import type { DryRunResult } from "../base/rpc/dry-run-result.ts";
import { EVENTS_PATH, resumeRevision, sendEvents } from "./server-sent-events.ts";
import { type Exchange, isFileStream, readBodyText, sendFile, sendJson, toCallInfo } from "./exchange.ts";
import {
  encodeRequest,
  FIELDS_PARAM,
  type FieldMask,
  parseFieldMask,
  type MethodTypes,
  parseBody,
  toJson,
  getMethodTypes,
} from "../base/rpc/json.ts";
import { findRoute, type RouteMatch, hasBody, API_PREFIX } from "./routes.ts";
import { type CallInfo, parseAcceptLoss } from "../base/rpc/grpc-call.ts";
import type { ProtectionLoss } from "../base/rpc/protection-losses.ts";

const CALL_OPTIONS = /^(?:name|request_?id|dry_?run|if_?revision|update_?mask)$/i;

async function buildRequest(exchange: Exchange, { route, fields }: RouteMatch, { request: type }: MethodTypes): Promise<Uint8Array> {
  const { request, url } = exchange;
  const query = Object.fromEntries([...new Set(url.searchParams.keys())].map((key) => [key, queryValues(url.searchParams, key)]));
  const isInBody = hasBody(route.verb);
  if (isInBody && Object.keys(query).length > 0)
    throw invalid(Object.keys(query)[0] ?? "", `${route.verb} expects this field in the request body, not in the query string`);
  const given: Record<string, unknown> = isInBody ? parseBody(await readBodyText(exchange)) : query;
  for (const [name, value] of Object.entries(fields))
    if (given[name] !== undefined && given[name] !== value) throw invalid(name, `conflicts with ${JSON.stringify(value)} in the URL`);
  const id = request.headers["idempotency-key"];
  const once = typeof id === "string" && type.fields["requestId"] !== undefined ? { requestId: id } : {};
  const from = route.path === EVENTS_PATH ? resumeRevision(exchange) : null;
  const resumed = from === null ? {} : { fromRevision: from };
  // JSON can tell an empty field from a missing one, so the body itself says which fields an update sets.
  const updateMask = Object.keys(given).filter((key) => !CALL_OPTIONS.test(key));
  const mask = type.fields["updateMask"] === undefined ? {} : { updateMask };
  return encodeRequest(type, { ...once, ...mask, ...given, ...fields, ...resumed }, isInBody ? "body" : "query");
}

function queryValues(query: URLSearchParams, key: string): string | string[] {
  const all = query.getAll(key);
  return all.length === 1 ? (all[0] ?? "") : all;
}

/** Removes the field mask from the query, because it is not a request field. */
function takeMask(query: URLSearchParams, { response }: MethodTypes): FieldMask | null {
  const paths = query.getAll(FIELDS_PARAM);
  query.delete(FIELDS_PARAM);
  return paths.length === 0 ? null : parseFieldMask(response, paths.join(","));
}

/** A path prefix rather than a header, so that an older node rejects the call instead of executing it. */
const DRY_RUN = `${API_PREFIX}/dry-run`;
const DRY_RUN_METHOD = "/roost.v1.DryRunService/DryRun";
const OPENAPI_PATH = `${API_PREFIX}/openapi.json`;

/** Serves a request under `API_PREFIX`. Until the response has started, errors are thrown for the caller to send. */
export async function handleRest(calls: ApiDispatcher, exchange: Exchange): Promise<void> {
  if (exchange.url.pathname === OPENAPI_PATH) {
    // Otherwise anonymous callers could use it to keep this process busy.
    if (!exchange.isKnown) throw denied("unauthenticated", "the API description requires authentication", "send a bearer token");
    return sendJson(exchange, 200, (await import("./openapi.ts")).buildOpenApi());
  }
  const { pathname } = exchange.url;
  const isDryRun = pathname.startsWith(`${DRY_RUN}/`);
  const found = findRoute(exchange.request.method ?? "", isDryRun ? API_PREFIX + pathname.slice(DRY_RUN.length) : pathname);
  const { path } = found.route;
  const types = getMethodTypes(path);
  const method = calls.methods.get(path);
  const protectionLosses: ProtectionLoss[] = [];
  const info = { ...toCallInfo(exchange, path), acceptLoss: parseAcceptLoss(exchange.request.headers), protectionLosses };
  const omitsUnset = exchange.request.headers["roost-omit-unset"] === "true";
  try {
    const mask = method?.kind === "unary" && found.route.verb === "GET" ? takeMask(exchange.url.searchParams, types) : null;
    const bytes = await buildRequest(exchange, found, types);
    if (isDryRun) return sendJson(exchange, 200, await callDryRun(calls, info, { method: path, request: Buffer.from(bytes) }, omitsUnset));
    const request = decodeRequest(method, bytes);
    if (method?.kind === "stream") {
      const answers = method.call(request, info);
      return isFileStream(types.response)
        ? await sendFile(exchange, answers)
        : await sendEvents(calls, exchange, { path, answers, type: types.response });
    }
    if (method?.kind !== "unary") throw new Error(`${path} cannot be called over REST`);
    const response = toJson(types.response, (await method.call(request, info)) as object, mask, omitsUnset);
    sendJson(exchange, 200, protectionLosses.length === 0 ? response : { ...response, protectionLosses });
  } catch (thrown) {
    throw calls.toCallerError(thrown, info);
  }
}

async function callDryRun(
  calls: ApiDispatcher,
  info: CallInfo,
  request: DryRunRequest__Output,
  omitsUnset: boolean,
): Promise<DryRunResult> {
  const method = calls.methods.get(DRY_RUN_METHOD);
  if (method?.kind !== "unary") throw new Error(`${DRY_RUN_METHOD} is not served`);
  const { response, ...result } = (await method.call(request, { ...info, path: DRY_RUN_METHOD })) as DryRunResponse__Output;
  const type = getMethodTypes(request.method).response;
  return {
    response: response === undefined ? null : toJson(type, type.toObject(type.decode(response), { longs: Number }), null, omitsUnset),
    ...result,
  } as DryRunResult;
}

function decodeRequest(method: Method | undefined, bytes: Uint8Array): unknown {
  return method?.decode(Buffer.from(bytes)) ?? null;
}
