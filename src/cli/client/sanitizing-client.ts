/** Sanitizes untrusted text in API responses, such as names, paths and messages, before it reaches a terminal. */
import { isPrintable, sanitize, sanitizeLines } from "../../base/text/sanitize.ts";
import type { RpcClient } from "../../base/rpc/client.ts";
import { type Format, isHumanFormat } from "../output/format.ts";

/** Multi-line fields that roost generates itself. */
const MULTILINE_FIELDS: ReadonlySet<string> = new Set(["summary", "certificate", "caCertificate", "config"]);
/** Definition fields that keep their newlines and tabs, because `vm set`, `edit` and `export` pass them on. No table prints them verbatim. */
const VERBATIM_FIELDS = /\.(?:definition|nextDefinition)\.(?:description$|context\.userData$|context\.files\.)/;

/** For tables, flattens each string to one line and makes control characters visible. JSON and YAML get the original strings. */
export function sanitizingClient(format: Format, client: RpcClient): RpcClient {
  if (!isHumanFormat(format)) return client;
  return {
    call: async (service, method, request, limits) => sanitizeValue(await client.call(service, method, request, limits)),
    async *watch(service, method, request, limits) {
      for await (const message of client.watch(service, method, request, limits)) yield sanitizeValue(message);
    },
    async *connect(service, method, requests, limits) {
      for await (const message of client.connect(service, method, requests, limits)) yield sanitizeValue(message);
    },
    close: () => client.close(),
    [Symbol.dispose]: () => client.close(),
  };
}

function sanitizeValue<T>(value: T, field = "", path = ""): T {
  if (!hasUnsafeText(value)) return value;
  if (typeof value === "string" && VERBATIM_FIELDS.test(path)) return value.replaceAll(/[^\t\r\n]+/g, sanitize) as T;
  if (typeof value === "string") return (MULTILINE_FIELDS.has(field) ? sanitizeLines(value) : sanitize(value)) as T;
  if (Array.isArray(value)) return value.map((one) => sanitizeValue(one)) as T;
  return Object.fromEntries(
    Object.entries(value as object).map(([key, one]) => [sanitize(key), sanitizeValue(one, key, `${path}.${key}`)]),
  ) as T;
}

/** Few responses have any, and looking is far cheaper than copying. */
function hasUnsafeText(value: unknown): boolean {
  if (typeof value === "string") return !isPrintable(value);
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return false;
  if (Array.isArray(value)) return value.some(hasUnsafeText);
  for (const key in value) if (!isPrintable(key) || hasUnsafeText(value[key as keyof object])) return true;
  return false;
}
