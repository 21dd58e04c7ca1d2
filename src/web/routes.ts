/** REST routes, derived from the method table. */
import { type MethodRule, METHODS } from "../api/methods.ts";
import { invalid, notFound } from "../base/errors.ts";
import { MethodNotAllowedError } from "./problem-details.ts";

export const API_PREFIX = "/v1";

export interface Route {
  /** Unique among routes: the method name, unless this is an additional route. */
  name: string;
  verb: string;
  /** `["vms", "{vm}", "start"]` */
  segments: readonly string[];
  /** The gRPC path, `/roost.v1.VmService/StartVm`. */
  path: string;
}

export const ROUTES: readonly Route[] = Object.entries(METHODS).flatMap(([service, methods]) =>
  Object.entries<MethodRule>(methods).flatMap(([method, { rest = null, alsoAt }]) =>
    Object.entries({ ...(rest !== null && { [method]: rest }), ...alsoAt }).map(([name, at]) => {
      const [verb = "", address = ""] = at.split(" ");
      return { name, verb, segments: address.split("/").slice(1), path: `/roost.v1.${service}/${method}` };
    }),
  ),
);

export interface RouteMatch {
  route: Route;
  /** Request fields taken from the path. */
  fields: Record<string, string>;
}

/** @throws RoostError `not-found`, or `MethodNotAllowedError` */
export function findRoute(verb: string, pathname: string): RouteMatch {
  const given = pathname.slice(API_PREFIX.length + 1).split("/");
  const here = ROUTES.flatMap((route) => {
    const fields = matchSegments(route, given);
    return fields === null ? [] : [{ route, fields }];
  });
  // `/policies/lint` is also the path of a policy named lint, but only for other verbs.
  const found = here.find(({ route }) => route.verb === verb);
  if (found !== undefined) return found;
  const others = here.map(({ route }) => route.verb).join(", ");
  if (others !== "") throw new MethodNotAllowedError(verb, pathname, others);
  throw notFound("endpoint", pathname, `see ${API_PREFIX}/openapi.json for all endpoints`);
}

function matchSegments({ segments }: Route, given: readonly string[]): Record<string, string> | null {
  if (segments.length !== given.length) return null;
  const fields: Record<string, string> = {};
  for (const [i, segment] of segments.entries()) {
    const text = given[i] ?? "";
    const [, field] = /^\{(\w+)\}$/.exec(segment) ?? [];
    if (field === undefined ? segment !== text : text === "") return null;
    if (field !== undefined) fields[field] = decodeSegment(text);
  }
  return fields;
}

function decodeSegment(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw invalid("", `${text} in the URL is not valid percent-encoded UTF-8`);
  }
}

/** Other verbs take their fields from the query. */
export function hasBody(verb: string): boolean {
  return verb === "POST" || verb === "PUT" || verb === "PATCH";
}
