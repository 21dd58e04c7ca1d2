/** The OpenAPI document says what the API does: every answer to a GET is as its schema says. */
import t from "tap";
import { buildOpenApi } from "../../src/web/openapi.ts";
import { testCluster } from "../support/api/cluster.ts";
import { startTestWeb } from "../support/web/server.ts";

interface Schema {
  $ref?: string;
  type?: string;
  enum?: unknown[];
  required?: string[];
  anyOf?: Schema[];
  items?: Schema;
  properties?: Record<string, Schema>;
  additionalProperties?: Schema | false;
  description?: string;
}

interface Operation {
  operationId: string;
  parameters?: { name: string; in: string; required?: boolean }[];
  responses: { 200: { content: Record<string, { schema?: Schema }> } };
}

const document = buildOpenApi() as {
  paths: Record<string, Record<string, Operation>>;
  components: { schemas: Record<string, Schema> };
};

/** Where the value is not as the schema says. */
function faults(value: unknown, schema: Schema, place: string): string[] {
  if (schema.$ref !== undefined) return faults(value, document.components.schemas[schema.$ref.split("/").at(-1)!]!, place);
  if (schema.anyOf !== undefined) return value === null ? [] : faults(value, schema.anyOf[0]!, place);
  const type = value === null ? "null" : Array.isArray(value) ? "array" : Number.isInteger(value) ? "integer" : typeof value;
  if (type !== schema.type && !(type === "integer" && schema.type === "number")) return [`${place} is ${type}, not ${schema.type}`];
  if (schema.enum?.includes(value) === false) return [`${place} is ${JSON.stringify(value)}, which its enum lacks`];
  if (Array.isArray(value)) return value.flatMap((one, i) => faults(one, schema.items!, `${place}[${i}]`));
  if (type !== "object") return [];
  const { properties = {}, required = [], additionalProperties } = schema;
  const given = Object.entries(value as object) as [string, unknown][];
  const missing = required.filter((name) => !Object.hasOwn(value as object, name));
  return [
    ...missing.map((name) => `${place}.${name} is missing`),
    ...Object.keys(properties).flatMap((name) => (required.includes(name) ? [] : [`${place}.${name} is not marked required`])),
    ...given.flatMap(([name, one]) => {
      const inner = properties[name] ?? (additionalProperties || undefined);
      return inner === undefined ? [`${place}.${name} is not in the schema`] : faults(one, inner, `${place}.${name}`);
    }),
  ];
}

t.test("every GET without a name in its address answers as its schema says", async (t) => {
  const { call, login } = await startTestWeb(t, await testCluster(2));
  const cookie = await login();
  await call("POST", "/v1/vms", { cookie }, { definitions: [{ name: "web", cpus: 1, memoryMib: 128, labels: { a: "b" }, context: {} }] });
  let answered = 0;
  for (const [path, { get }] of Object.entries(document.paths)) {
    const schema = get?.responses[200].content["application/json"]?.schema;
    if (schema === undefined || path.includes("{")) continue;
    const { status, body } = await call("GET", `/v1${path}`, { cookie });
    if (status !== 200) {
      t.match(body, { reason: /^(PRECONDITION|INVALID)$/ }, `GET ${path}`);
      continue;
    }
    t.same(faults(body, schema, get!.operationId), [], `GET ${path}`);
    answered += 1;
  }
  t.ok(answered > 20, `${answered} answered`);
  t.match(await call("GET", "/v1/openapi.json"), { status: 401 });
  t.match(await call("GET", "/v1/openapi.json", { cookie }), { status: 200, body: { openapi: "3.1.0" } });
});
