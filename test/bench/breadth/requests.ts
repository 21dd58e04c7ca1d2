/** The REST requests to time. Most are those that the commands have sent over gRPC, so a method needs an entry here only if no command calls it. */
import { request as sendHttps } from "node:https";
import { supportsDryRun } from "../../../src/api/methods.ts";
import { getMethodTypes } from "../../../src/base/rpc/json.ts";
import { serviceDefinition, type ServiceName } from "../../../src/base/rpc/rpc.ts";
import { hasBody } from "../../../src/web/routes.ts";
import { ALL_METHODS, type Method } from "../site.ts";
import type { Fixture } from "./fixture.ts";
import { LEFT_OUT } from "./left-out.ts";

/** By method. */
export const OTHER_REQUESTS: Readonly<Record<string, object>> = {
  InspectRaftLog: {},
  DownloadStateBackup: {},
  GetReboot: {},
  ListPoolSources: {},
  GetBackupChoices: {},
  ListRebalanceMoves: {},
  ListLimits: {},
  ListResourceStatus: {},
  GetLoginMethods: {},
  Repair: {},
  GetMetrics: {},
  ExplainService: { service: "sample" },
  GetUsageHistory: { vm: "sample" },
  SetGuestPassword: { vm: "sample", user: "ann", password: "a long enough password" },
  DefineTemplate: { definition: { name: "new", cpus: 1, memoryMib: 256, disks: [{ pool: "default", image: "sample" }] } },
};

const FULL_PAGE = 500;

const leftOut = new Set(LEFT_OUT.flatMap(({ methods = [] }) => methods));

/** Only nodes can call the internal services. */
export const TIMED_METHODS: readonly Method[] = [...ALL_METHODS.values()].filter(
  ({ service, name }) => !service.startsWith("Internal") && !leftOut.has(name),
);

const toPath = ({ service, name }: Method): string => `/roost.v1.${service}/${name}`;

/**
 * Notes the first request of each method that this process decodes. Call it before the API starts.
 * @returns a function that returns and forgets them, by method
 */
export function recordRequests(): () => [name: string, request: object][] {
  const requests = new Map<string, object>();
  for (const method of TIMED_METHODS) {
    const codec = serviceDefinition(`roost.v1.${method.service as ServiceName}`)[method.name]!;
    const decode = codec.requestDeserialize;
    codec.requestDeserialize = (bytes) => {
      const type = getMethodTypes(toPath(method)).request;
      // A long request comes as a reader, which only one decoder can use (message-complexity.ts).
      const { buf = bytes } = bytes as { buf?: Buffer };
      // Without the defaults, because a PATCH sets every field that it has.
      if (!requests.has(method.name))
        requests.set(method.name, type.toObject(type.decode(buf), { longs: Number, enums: String, bytes: String }));
      return decode(bytes);
    };
  }
  return () => {
    const taken = [...requests];
    requests.clear();
    return taken;
  };
}

/** A method without a route is timed only through its command. */
export const hasRoute = (name: string): boolean => name === "GetMetrics" || Boolean(ALL_METHODS.get(name)!.rule.rest);

/** RunBulk is timed once for each of its lists. */
export function formatRestName(name: string, request: object): string {
  return name === "RunBulk" ? `rest ${name} ${Object.keys(request)[0]}` : `rest ${name}`;
}

/** Sends the request, as a dry run if it changes something, and follows its pages. @throws if it is refused */
export async function callRest(fixture: Fixture, token: string, name: string, request: object): Promise<void> {
  if (name === "GetMetrics") return void (await fetchText(fixture, token, "GET /metrics"));
  const method = ALL_METHODS.get(name)!;
  const [verb = "", route = ""] = method.rule.rest!.split(" ");
  const prefix = supportsDryRun(toPath(method)) ? "/v1/dry-run" : "/v1";
  const { requestId: _, ...fields } = request as Record<string, unknown>;
  const path = prefix + route.replaceAll(/\{(\w+)\}/g, (_all, field: string) => encodeURIComponent(String(fields[field])));
  if (hasBody(verb)) return void (await fetchText(fixture, token, `${verb} ${path}`, JSON.stringify(fields)));
  const query = new URLSearchParams();
  for (const [key, value] of Object.entries(fields))
    if (!route.includes(`{${key}}`)) for (const one of [value].flat()) query.append(key, String(one));
  for (;;) {
    const text = await fetchText(fixture, token, `${verb} ${path}?${query.toString()}`);
    const pageToken = /"nextPageToken": ?"([^"]+)"/.exec(text)?.[1];
    // A command that sets a small page size wants only the newest rows.
    if (pageToken === undefined || Number(fields["pageSize"]) < FULL_PAGE) return;
    query.set("pageToken", pageToken);
  }
}

export function fetchText({ ports, cluster }: Fixture, token: string, line: string, body?: string): Promise<string> {
  const [method, path] = line.split(" ");
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  return new Promise((resolve, reject) => {
    const request = sendHttps({ host: "127.0.0.1", port: ports.web, ca: cluster.ca.certificatePem, method, path, headers }, (response) => {
      const parts: Buffer[] = [];
      response.on("data", (part: Buffer) => parts.push(part)).on("error", reject);
      response.on("end", () => {
        const text = Buffer.concat(parts).toString();
        if (response.statusCode === 200) resolve(text);
        else reject(new Error(`${line}: ${text}`));
      });
    });
    request.on("error", reject).end(body);
  });
}
