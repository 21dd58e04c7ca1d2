/** Makes text that others wrote, in names, paths and messages, safe for a terminal (SEC-11). Only this file does so. */
import { plain, plainLines } from "../base/plain-text.ts";
import type { RpcClient } from "../base/rpc/rpc-client.ts";
import { type Format, isForPeople } from "./output.ts";

/** Fields with several lines of text, which roost itself has written. */
const WITH_LINES: ReadonlySet<string> = new Set(["summary", "certificate", "caCertificate"]);
/** Texts of a VM's definition whose lines and tabs must stay, because `vm set`, `edit` and `export` pass them on. No table shows them as they are. */
const PASSED_ON = /\.(?:definition|nextDefinition)\.(?:description$|context\.userData$|context\.files\.)/;

/** Programs get each text as it is. For people every text in an answer is on one line, with its special characters visible. */
export function clientFor(format: Format, client: RpcClient): RpcClient {
  if (!isForPeople(format)) return client;
  return {
    call: async (service, method, request, limits) => made(await client.call(service, method, request, limits)),
    async *watch(service, method, request, limits) {
      for await (const message of client.watch(service, method, request, limits)) yield made(message);
    },
    async *connect(service, method, requests, limits) {
      for await (const message of client.connect(service, method, requests, limits)) yield made(message);
    },
    close: () => client.close(),
  };
}

function made<T>(value: T, field = "", path = ""): T {
  if (typeof value === "string" && PASSED_ON.test(path)) return value.replaceAll(/[^\t\r\n]+/g, plain) as T;
  if (typeof value === "string") return (WITH_LINES.has(field) ? plainLines(value) : plain(value)) as T;
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return value;
  if (Array.isArray(value)) return value.map((one) => made(one)) as T;
  return Object.fromEntries(Object.entries(value).map(([key, one]) => [plain(key), made(one, key, `${path}.${key}`)])) as T;
}
