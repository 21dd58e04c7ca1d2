/** Prometheus endpoints. Each node is a separate target. Only voters accept tokens, so a voter serves the metrics of each non-voter. */
import type { ApiDispatcher } from "../api/server.ts";
import { notFound } from "../base/errors.ts";
import type { Node__Output } from "../gen/roost/v1/node.ts";
import { callMethod, type Exchange, sendJson } from "./exchange.ts";
import { MethodNotAllowedError } from "./problem-details.ts";
import { joinHostPort, splitListen, webPort } from "../base/host-port.ts";

export const METRICS_PATH = "/metrics";
/** A list for `http_sd_configs`. */
const TARGETS_PATH = "/metrics/nodes";
const UNREACHABLE_STATES: ReadonlySet<string> = new Set(["unreachable", "fenced", "removed", "joining"]);

type TargetNode = Pick<Node__Output, "name" | "state" | "role" | "apiAddress">;

export async function handleMetrics(calls: ApiDispatcher, exchange: Exchange): Promise<void> {
  const { pathname, searchParams } = exchange.url;
  if (exchange.request.method !== "GET") throw new MethodNotAllowedError(exchange.request.method, pathname, "GET");
  if (pathname === TARGETS_PATH) {
    const { nodes } = await callMethod<{ nodes: TargetNode[] }>(calls, exchange, "/roost.v1.NodeService/ListNodes", {
      consistency: "CONSISTENCY_STALE",
    });
    return sendJson(exchange, 200, listScrapeTargets(nodes));
  }
  if (pathname !== METRICS_PATH) throw notFound("page", pathname, `use ${METRICS_PATH} or ${TARGETS_PATH}`);
  const request = { node: searchParams.get("node") ?? "" };
  const { text } = await callMethod<{ text: string }>(calls, exchange, "/roost.v1.UsageService/GetMetrics", request);
  exchange.response.writeHead(200, { "content-type": "text/plain; version=0.0.4; charset=utf-8" }).end(text);
}

/** Every voter returns the same list, so Prometheus can query several of them without duplicating targets. */
export function listScrapeTargets(nodes: readonly TargetNode[]): { targets: string[]; labels: Record<string, string> }[] {
  const there = nodes.filter(({ state }) => state !== "removed" && state !== "joining");
  const voters = there.filter(({ role, state }) => role === "voter" && !UNREACHABLE_STATES.has(state));
  const addressOf = ({ apiAddress }: TargetNode): string => {
    const { host, port } = splitListen(apiAddress);
    return joinHostPort(host, webPort(port));
  };
  return there.flatMap((node, i) => {
    const by = node.role === "voter" ? node : voters[i % voters.length];
    const { name } = node;
    return by === undefined ? [] : [{ targets: [addressOf(by)], labels: { instance: name, __param_node: name } }];
  });
}
