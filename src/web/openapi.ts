/** Generates the OpenAPI 3.1 description of the REST API from src/api/methods.ts and the commented files in proto/. */
import protobuf from "protobufjs";
import { METHODS, type MethodRule, supportsDryRun } from "../api/methods.ts";
import { isRequiredField, parseAllowedValues } from "../base/rpc/method-rules.ts";
import { VERSION } from "../base/version.ts";
import { comments } from "../gen/comments.ts";
import { EVENTS_PATH } from "./server-sent-events.ts";
import { isFileStream, OCTET_STREAM } from "./exchange.ts";
import { FIELDS_PARAM, shortNames, getMethodTypes } from "../base/rpc/json.ts";
import { hasBody, API_PREFIX, type Route, ROUTES } from "./routes.ts";
import { TUS_CONTENT_TYPE, TUS_VERSION } from "./tus.ts";
import { SESSION_KEY_HEADER } from "../model/access/session-key.ts";

type Schema = Record<string, unknown>;

/** Message schemas by name, added on first reference. */
type Schemas = Map<string, Schema | null>;

/** A response has every field, while a request may omit most. So a message has two schemas: `Disk` in responses, `DiskInput` in requests. */
type Direction = "request" | "response";

export function buildOpenApi(): object {
  const schemas: Schemas = new Map();
  const paths: Record<string, Record<string, object>> = {};
  for (const route of ROUTES) {
    const address = `/${route.segments.join("/")}`;
    paths[address] = { ...paths[address], [route.verb.toLowerCase()]: operation(route, schemas) };
  }
  return {
    openapi: "3.1.0",
    info: {
      title: "roost",
      version: VERSION,
      description: "The REST API of a roost cluster. Every operation is also available over gRPC, under the name in its operationId.",
    },
    servers: [{ url: API_PREFIX }],
    security: [{ token: [] }, { session: [], sessionKey: [] }],
    paths: { ...paths, "/session": SESSION_PATH, ...UPLOAD_PATHS },
    components: {
      schemas: { ...Object.fromEntries([...schemas].toSorted(([a], [b]) => (a < b ? -1 : 1))), Problem: PROBLEM },
      responses: {
        Problem: {
          description: "The request failed.",
          content: { "application/problem+json": { schema: { $ref: "#/components/schemas/Problem" } } },
        },
      },
      securitySchemes: {
        token: {
          type: "http",
          scheme: "bearer",
          description: "An API token from `roost user token create`, or a session from `POST /login`.",
        },
        session: {
          type: "apiKey",
          in: "cookie",
          name: "__Host-roost",
          description: "The session cookie that a browser receives at login.",
        },
        sessionKey: {
          type: "apiKey",
          in: "header",
          name: SESSION_KEY_HEADER,
          description: "The key of the session cookie, from the same header of the response to the login.",
        },
      },
    },
  };
}

/** Only browsers need this route, so it is not an API method. */
const SESSION_PATH = {
  post: {
    operationId: "BeginSession",
    tags: ["User"],
    description: "Logs a browser in and stores the session in an HttpOnly cookie.",
    requestBody: { required: true, content: asJson(requireAll({ user: { type: "string" }, password: { type: "string" } })) },
    responses: {
      "200": { description: "Done.", content: asJson(requireAll({ expiresAtMs: { type: "integer", format: "int64" } })) },
      default: { $ref: "#/components/responses/Problem" },
    },
  },
  delete: {
    operationId: "ForgetSession",
    tags: ["User"],
    description: "Logs a browser out and clears the session cookie.",
    responses: { "200": { description: "Done." }, default: { $ref: "#/components/responses/Problem" } },
  },
};

function tusOperation(operationId: string, description: string, status: number, headers: readonly string[]): object {
  return {
    operationId,
    tags: ["Image"],
    description: `${description}\n\nUses the tus ${TUS_VERSION} protocol. ${describePermission(METHODS.ImageService.UploadImage)}`,
    parameters: ["Tus-Resumable", ...headers].map((name) => ({ name, in: "header", required: true, schema: { type: "string" } })),
    responses: { [status]: { description: "Done." }, default: { $ref: "#/components/responses/Problem" } },
  };
}

const UPLOAD_PATHS = {
  "/image-uploads": {
    post: tusOperation(
      "BeginUpload",
      "Starts an upload and returns its URL in the Location header. The metadata must include image or filename, and can also include checksum, pool and node. With a purpose of vm-import, no image is created, and the Roost-Source and Roost-Node headers of later responses are for ImportVm.",
      201,
      ["Upload-Length", "Upload-Metadata"],
    ),
  },
  "/image-uploads/{upload}": {
    parameters: [{ name: "upload", in: "path", required: true, schema: { type: "string" } }],
    head: tusOperation("GetUpload", "Returns an Upload-Offset header with the number of bytes received so far.", 200, []),
    delete: tusOperation("CancelUpload", "Deletes the data that has been received.", 204, []),
    patch: {
      ...tusOperation(
        "ContinueUpload",
        "Appends data to an upload. After the last byte, the Roost-Task header names the task that creates the image.",
        204,
        ["Upload-Offset"],
      ),
      requestBody: { content: { [TUS_CONTENT_TYPE]: {} } },
    },
  },
};

const PROBLEM: Schema = {
  type: "object",
  description: "RFC 9457",
  required: ["title", "status", "detail", "reason", "violations", "retryable", "allowedActions"],
  properties: {
    title: { type: "string" },
    status: { type: "integer" },
    detail: { type: "string" },
    reason: { type: "string", enum: parseAllowedValues(comments["ErrorDetail.reason"]), description: comments["ErrorDetail.reason"] },
    hint: { type: "string", description: comments["ErrorDetail.hint"] },
    violations: { type: "array", items: requireAll({ field: { type: "string" }, message: { type: "string" } }) },
    retryable: { type: "boolean", description: comments["ErrorDetail.retryable"] },
    allowedActions: { type: "array", items: { type: "string" }, description: comments["ErrorDetail.allowedActions"] },
    suggestions: {
      type: "array",
      items: requireAll({
        text: { type: "string" },
        command: { type: "string" },
        arguments: { type: "array", items: { type: "string" } },
        options: { type: "object", additionalProperties: { type: "string" } },
      }),
      description: comments["ErrorDetail.suggestions"],
    },
    acceptLoss: { type: "string", description: comments["ErrorDetail.acceptLoss"] },
  },
};

const FIELDS_PARAMETER = {
  name: FIELDS_PARAM,
  in: "query",
  schema: { type: "string" },
  description:
    "Limits the response to these fields. All others are omitted, even required ones. Example: `vms.name,vms.definition.cpus,nextPageToken`.",
};

function operation({ name: operationId, verb, segments, path }: Route, schemas: Schemas): object {
  const [, service = "", name = ""] = /^\/roost\.v1\.(\w+)\/(\w+)$/.exec(path) ?? [];
  const { request, response } = getMethodTypes(path);
  const inPath = segments.flatMap((segment) => /^\{(\w+)\}$/.exec(segment)?.[1] ?? []);
  const others = request.fieldsArray.filter(({ name }) => !inPath.includes(name));
  const isChange = request.fields["requestId"] !== undefined;
  const parameters = [
    ...inPath.map((field) => ({
      name: field,
      in: "path",
      required: true,
      schema: fieldSchema(request.fields[field]!, "request", schemas),
    })),
    ...(hasBody(verb) ? [] : others.map((field) => queryParameter(field, schemas))),
    ...(verb === "GET" && !isFileStream(response) && !path.includes("/Watch") ? [FIELDS_PARAMETER] : []),
    ...(isChange ? [{ name: "Idempotency-Key", in: "header", schema: { type: "string" }, description: "Equivalent to requestId." }] : []),
  ];
  const body = objectSchema(hasBody(verb) ? others : [], "request", schemas);
  const comment = comments[`${service}.${name}`];
  const rule = (METHODS as Record<string, Record<string, MethodRule>>)[service]![name]!;
  return {
    operationId,
    tags: [service.replace(/Service$/, "")],
    description: [
      comment,
      describePermission(rule),
      supportsDryRun(`/roost.v1.${service}/${name}`) &&
        "Prefix the path with /dry-run to see what would change. If the change leaves VMs less protected, the response also has `protectionLosses`.",
    ]
      .filter(Boolean)
      .join("\n\n"),
    ...(parameters.length === 0 ? {} : { parameters }),
    ...(hasBody(verb) ? { requestBody: { required: "required" in body, content: asJson(body) } } : {}),
    responses: {
      "200": successResponse(path, response, schemas),
      default: { $ref: "#/components/responses/Problem" },
    },
  };
}

function successResponse(path: string, response: protobuf.Type, schemas: Schemas): object {
  if (isFileStream(response)) return { description: "A file.", content: { [OCTET_STREAM]: {} } };
  if (!path.includes("/Watch")) return { description: "Done.", content: asJson(schemaRef(response, "response", schemas)) };
  const events = {
    type: "array",
    items: schemaRef(getMethodTypes(EVENTS_PATH).response.fields["event"]!.resolvedType!, "response", schemas),
  };
  const schema = path === EVENTS_PATH ? requireAll({ revision: { type: "integer" }, events }) : schemaRef(response, "response", schemas);
  return {
    description: "A stream of server-sent events. The data of each event has this schema.",
    content: { "text/event-stream": { schema } },
  };
}

function describePermission({ right, inVdc, open }: MethodRule): string {
  if (open === true) return "Requires no authentication.";
  if (right === "user") return "Available to all users.";
  if (right === "self") return "Available to all users, but cannot be called with an API token.";
  return `Requires the ${right ?? "admin"} role${inVdc === true ? ", either cluster-wide or in a vdc" : ""}.`;
}

function queryParameter(field: protobuf.Field, schemas: Schemas): object {
  return { name: field.name, in: "query", required: isRequiredField(fieldComment(field)), schema: fieldSchema(field, "request", schemas) };
}

function schemaRef(type: protobuf.Type | protobuf.Enum, direction: Direction, schemas: Schemas): Schema {
  const isEnum = type instanceof protobuf.Enum;
  const name = direction === "request" && !isEnum ? `${type.name}Input` : type.name;
  if (!schemas.has(name)) {
    // A message may contain itself.
    schemas.set(name, null);
    const schema = isEnum ? { type: "string", enum: shortNames(type) } : objectSchema(type.fieldsArray, direction, schemas);
    schemas.set(name, { ...schema, ...withDescription(comments[type.name]) });
  }
  return { $ref: `#/components/schemas/${name}` };
}

function objectSchema(fields: readonly protobuf.Field[], direction: Direction, schemas: Schemas): Schema {
  const required = fields.filter((field) => direction === "response" || isRequiredField(fieldComment(field))).map(({ name }) => name);
  return {
    type: "object",
    ...(required.length > 0 && { required }),
    properties: Object.fromEntries(fields.map((field) => [field.name, fieldSchema(field, direction, schemas)])),
    ...(direction === "request" && { additionalProperties: false }),
  };
}

function fieldSchema(field: protobuf.Field, direction: Direction, schemas: Schemas): Schema {
  const about = withDescription(fieldComment(field));
  const one = field.resolvedType === null ? scalarSchema(field) : schemaRef(field.resolvedType, direction, schemas);
  if (field.map) return { type: "object", additionalProperties: one, ...about };
  if (field.repeated) return { type: "array", items: one, ...about };
  const mayBeNull = field.resolvedType instanceof protobuf.Type || field.partOf !== null;
  return mayBeNull ? { anyOf: [one, { type: "null" }], ...about } : { ...one, ...about };
}

function scalarSchema(field: protobuf.Field): Schema {
  const { type } = field;
  const values = parseAllowedValues(fieldComment(field));
  if (type === "string") return { type: "string", ...(values !== null && { enum: values }) };
  if (type === "bytes") return { type: "string", contentEncoding: "base64" };
  if (type === "bool") return { type: "boolean" };
  return type === "double" || type === "float" ? { type: "number" } : { type: "integer", format: type.endsWith("64") ? "int64" : "int32" };
}

function fieldComment({ parent, name }: protobuf.Field): string | undefined {
  return comments[`${parent?.name ?? ""}.${name}`];
}

function withDescription(description: string | undefined): { description?: string } {
  return description === undefined ? {} : { description };
}

function requireAll(properties: Record<string, Schema>): Schema {
  return { type: "object", required: Object.keys(properties), properties };
}

function asJson(schema: Schema): object {
  return { "application/json": { schema } };
}
