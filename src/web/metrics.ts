/** What Prometheus reads (OBS-1). Each node is a target of its own. Tokens are shown only to voters, so one of them answers for a node that does not vote. */
import type { Calls } from "../api/server.ts";
import { hostPort, splitListen, webPort } from "../base/config.ts";
import { notFound } from "../base/errors.ts";
import type { Node__Output } from "../gen/roost/v1/node.ts";
import { callMethod, type Exchange, sendJson } from "./exchange.ts";
import { WrongVerb } from "./problem.ts";

export const METRICS = "/metrics";
/** A list for `http_sd_configs`. */
const TARGETS = "/metrics/nodes";
const SILENT: ReadonlySet<string> = new Set(["unreachable", "fenced", "removed", "joining"]);

type Listed = Pick<Node__Output, "name" | "state" | "role" | "apiAddress">;

export async function answerMetrics(calls: Calls, exchange: Exchange): Promise<void> {
  const { pathname, searchParams } = exchange.url;
  if (exchange.request.method !== "GET") throw new WrongVerb(exchange.request.method, pathname, "GET");
  if (pathname === TARGETS) {
    const { nodes } = await callMethod<{ nodes: Listed[] }>(calls, exchange, "/roost.v1.NodeService/ListNodes", {
      consistency: "CONSISTENCY_STALE",
    });
    return sendJson(exchange, 200, targetsOf(nodes));
  }
  if (pathname !== METRICS) throw notFound("page", pathname, `${METRICS} and ${TARGETS} exist`);
  const request = { node: searchParams.get("node") ?? "" };
  const { text } = await callMethod<{ text: string }>(calls, exchange, "/roost.v1.UsageService/GetMetrics", request);
  exchange.response.writeHead(200, { "content-type": "text/plain; version=0.0.4; charset=utf-8" }).end(text);
}

/** Every voter gives the same list, so that Prometheus can ask several of them and has each target once. */
export function targetsOf(nodes: readonly Listed[]): { targets: string[]; labels: Record<string, string> }[] {
  const there = nodes.filter(({ state }) => state !== "removed" && state !== "joining");
  const voters = there.filter(({ role, state }) => role === "voter" && !SILENT.has(state));
  const addressOf = ({ apiAddress }: Listed): string => {
    const { host, port } = splitListen(apiAddress);
    return hostPort(host, webPort(port));
  };
  return there.flatMap((node, i) => {
    const by = node.role === "voter" ? node : voters[i % voters.length];
    const { name } = node;
    return by === undefined ? [] : [{ targets: [addressOf(by)], labels: { instance: name, __param_node: name } }];
  });
}
