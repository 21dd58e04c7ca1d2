/**
 * API messages as JSON: proto field names in camelCase, numbers as numbers, bytes as base64. Responses include every field; unset messages and
 * optional fields are null. Requests are validated strictly, because silently ignoring a field would not do what the caller intended.
 */
import { findSizeCodec, isObject, unquoteBoolean, unquoteNumber } from "../text/input-shape.ts";
import protobuf from "protobufjs";
import { addViolation, invalid, throwIfInvalid, type Violation } from "../errors.ts";
import { checkJsonPartLimit } from "./message-complexity.ts";
import { didYouMean } from "../text/suggest.ts";
import { messageType, serviceMethods } from "./message-types.ts";

/** Returns the JSON encoder of a message in roost.v1, such as `Vm`. REST and the CLI both use it, so they print the same. */
export function jsonEncoder(name: string): (message: object) => Record<string, unknown> {
  return (message) => toJson(messageType(`roost.v1.${name}`), message);
}

export interface MethodTypes {
  request: protobuf.Type;
  response: protobuf.Type;
}

/** @param path `/roost.v1.VmService/ListVms` */
export function getMethodTypes(path: string): MethodTypes {
  const [, service = "", method = ""] = path.split("/");
  const declared = serviceMethods(service)[method];
  if (declared === undefined) throw new Error(`proto/ has no ${path}`);
  return { request: messageType(declared.requestType), response: messageType(declared.responseType) };
}

/** The requested fields of a message. A null mask selects all fields. */
export type FieldMask = Map<protobuf.Field, FieldMask | null>;

/** The query parameter that selects the response fields of a GET. */
export const FIELDS_PARAM = "fields";

/**
 * @param paths `vms.name,vms.definition.cpus,nextPageToken`
 * @throws RoostError `invalid` for a field that does not exist
 */
export function parseFieldMask(type: protobuf.Type, paths: string): FieldMask {
  const mask: FieldMask = new Map();
  for (const path of paths.split(",")) addMaskPath(mask, type, path.split("."), path);
  return mask;
}

function addMaskPath(mask: FieldMask, type: unknown, [name = "", ...rest]: readonly string[], path: string): void {
  if (!(type instanceof protobuf.Type)) throw invalid(FIELDS_PARAM, `unknown field ${formatValue(path)}`);
  const field = findField(type, camelCase(name));
  if (field === undefined) throw invalid(FIELDS_PARAM, `unknown field ${formatValue(path)}${didYouMean(name, Object.keys(type.fields))}`);
  const inner = mask.get(field) ?? new Map<protobuf.Field, FieldMask | null>();
  if (rest.length > 0) addMaskPath(inner, field.resolvedType, rest, path);
  mask.set(field, rest.length === 0 || mask.get(field) === null ? null : inner);
}

/**
 * @param message as a service returns it, with fields left out
 * @param omitsUnset an optional number, text or flag that is not set is undefined, as in a decoded message, instead of null
 */
export function toJson(type: protobuf.Type, message: object, mask: FieldMask | null = null, omitsUnset = false): Record<string, unknown> {
  const given = message as Record<string, unknown>;
  const json: Record<string, unknown> = {};
  for (const field of mask?.keys() ?? type.fieldsArray)
    json[field.name] = fieldToJson(field, given[field.name] ?? null, mask?.get(field) ?? null, omitsUnset);
  return json;
}

function fieldToJson(field: protobuf.Field, value: unknown, mask: FieldMask | null, omitsUnset: boolean): unknown {
  if (field.repeated) return ((value ?? []) as unknown[]).map((one) => valueToJson(field, one, mask, omitsUnset));
  if (field.map)
    return Object.fromEntries(Object.entries(value ?? {}).map(([key, one]) => [key, valueToJson(field, one, mask, omitsUnset)]));
  if (value !== null) return valueToJson(field, value, mask, omitsUnset);
  if (field.resolvedType instanceof protobuf.Type) return null;
  if (field.partOf === null) return EMPTY[scalarKind(field)];
  return omitsUnset ? undefined : null;
}

function valueToJson({ type, resolvedType }: protobuf.Field, value: unknown, mask: FieldMask | null, omitsUnset: boolean): unknown {
  if (resolvedType instanceof protobuf.Type) return toJson(resolvedType, value as object, mask, omitsUnset);
  if (type === "bytes") return Buffer.from(value as Uint8Array).toString("base64");
  // Truncate integer fields, as protobuf does.
  return typeof value === "number" && type !== "double" && type !== "float" ? Math.trunc(value) : value;
}

const EMPTY = { text: "", flag: false, number: 0 } as const;

/** No response contains an enum. */
function scalarKind({ type }: protobuf.Field): keyof typeof EMPTY {
  return type === "string" || type === "bytes" ? "text" : type === "bool" ? "flag" : "number";
}

/**
 * Validates and encodes a request.
 * @param fields by name. Numbers and booleans may be strings. In a `query`, a single value counts as a list.
 * @returns the encoded message
 * @throws RoostError `invalid` with every violation
 */
export function encodeRequest(type: protobuf.Type, fields: Record<string, unknown>, from: "body" | "query"): Uint8Array {
  const violations: Violation[] = [];
  const read = readMessage(type, fields, { place: "", from, violations });
  throwIfInvalid(violations);
  return type.encode(type.fromObject(read)).finish();
}

interface ReadContext {
  /** `definitions[0].` */
  place: string;
  from: "body" | "query";
  violations: Violation[];
}

function readMessage(type: protobuf.Type, value: unknown, reading: ReadContext): Record<string, unknown> {
  if (!isObject(value)) return reject(reading, `expected an object, not ${formatValue(value)}`) ?? {};
  const read: Record<string, unknown> = {};
  for (const [key, one] of Object.entries(value)) {
    const inner = { ...reading, place: `${reading.place}${key}` };
    // The proto name, such as memory_mib, is also valid (https://protobuf.dev/programming-guides/json/).
    const field = findField(type, key) ?? findField(type, camelCase(key));
    if (field === undefined) reject(inner, `unknown field${didYouMean(key, Object.keys(type.fields))}`);
    else if (one !== null) read[field.name] = readField(field, one, inner);
  }
  return read;
}

function findField(type: protobuf.Type, name: string): protobuf.Field | undefined {
  return Object.hasOwn(type.fields, name) ? type.fields[name] : undefined;
}

function readField(field: protobuf.Field, value: unknown, reading: ReadContext): unknown {
  const { place, from } = reading;
  if (field.map) {
    if (!isObject(value)) return reject(reading, `expected an object, not ${formatValue(value)}`);
    return Object.fromEntries(
      Object.entries(value).map(([key, one]) => [key, readValue(field, one, { ...reading, place: `${place}.${key}` })]),
    );
  }
  if (!field.repeated) return readValue(field, value, reading);
  const list = from === "query" && !Array.isArray(value) ? [value] : value;
  if (!Array.isArray(list)) return reject(reading, `expected a list, not ${formatValue(value)}`);
  return list.map((one, i) => readValue(field, one, { ...reading, place: `${place}[${i}]` }));
}

function readValue(field: protobuf.Field, value: unknown, reading: ReadContext): unknown {
  const { name, type, resolvedType } = field;
  if (resolvedType instanceof protobuf.Type) return readMessage(resolvedType, value, { ...reading, place: `${reading.place}.` });
  if (resolvedType instanceof protobuf.Enum) return readEnum(resolvedType, value, reading);
  // The value is not quoted, because any string may be a secret.
  if (type === "string") return typeof value === "string" ? value : reject(reading, "expected a string");
  if (type === "bytes") {
    // Raw bytes from the request body.
    if (value instanceof Uint8Array) return value;
    const isBase64 = typeof value === "string" && /^[A-Za-z0-9+/]*={0,2}$/.test(value);
    return isBase64 ? Buffer.from(value, "base64") : reject(reading, `expected base64-encoded bytes, not ${formatValue(value)}`);
  }
  const given = type === "bool" ? unquoteBoolean(value) : unquoteNumber(value);
  // A number is in the unit that the field's name ends with, unless it has one of its own.
  const size = typeof given === "string" && /[a-z]$/i.test(given) ? findSizeCodec(name) : undefined;
  if (size !== undefined) {
    const violations: Violation[] = [];
    const count = size.read(given, "", violations);
    return violations[0] === undefined ? readValue(field, count, reading) : reject(reading, violations[0].message);
  }
  if (type === "bool") return typeof given === "boolean" ? given : reject(reading, `expected true or false, not ${formatValue(value)}`);
  if (type === "double" || type === "float")
    return typeof given === "number" ? given : reject(reading, `expected a number, not ${formatValue(value)}`);
  const limit = type.endsWith("64") ? Number.MAX_SAFE_INTEGER : 2 ** 31 - 1;
  const isWhole = Number.isInteger(given) && Math.abs(given as number) <= limit;
  return isWhole ? given : reject(reading, `expected a whole number of at most ${limit}, not ${formatValue(value)}`);
}

function readEnum(type: protobuf.Enum, value: unknown, reading: ReadContext): unknown {
  const names = Object.keys(type.values);
  const found = names.find((one) => one === value || shortName(type, one) === value);
  return found ?? reject(reading, `expected one of ${shortNames(type).join(", ")}, not ${formatValue(value)}`);
}

/** In JSON `CONSISTENCY_STALE` is written `stale`. */
export function shortNames(type: protobuf.Enum): string[] {
  const names = Object.keys(type.values).map((name) => shortName(type, name));
  return names.filter((name) => name !== "unspecified");
}

function shortName({ name }: protobuf.Enum, value: string): string {
  const prefix = `${name.replaceAll(/(?<=[a-z])(?=[A-Z])/g, "_")}_`;
  return value.slice(prefix.length).toLowerCase();
}

function reject({ place, violations }: ReadContext, message: string): undefined {
  addViolation(violations, { field: place.replace(/\.$/, ""), message });
}

function formatValue(value: unknown): string {
  const text = JSON.stringify(value);
  return text.length > 100 ? `${text.slice(0, 100)}…` : text;
}

function camelCase(text: string): string {
  return text.replaceAll(/_([a-z0-9])/g, (_all, letter: string) => letter.toUpperCase());
}

/** @throws RoostError `invalid` */
export function parseBody(text: string): Record<string, unknown> {
  if (text === "") return {};
  checkJsonPartLimit(text);
  try {
    const value: unknown = JSON.parse(text);
    if (isObject(value)) return value;
  } catch (thrown) {
    // V8 quotes the text around an unexpected token, which may be a password.
    const reason = (thrown as Error).message.replace(
      /^(?:Unexpected token '|").*/s,
      "unexpected character; put each string in double quotes",
    );
    throw invalid("", `the request body is not valid JSON: ${reason}`);
  }
  throw invalid("", "the request body must be a JSON object");
}
