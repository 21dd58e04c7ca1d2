/** Converts a service file (YAML or JSON, parsed into plain objects) to the API's form. Only the shape is validated here. Pure. */
import type { Violation } from "../../base/errors.ts";
import * as shape from "../../base/text/input-shape.ts";
import type { ServiceDefinition } from "../../gen/roost/v1/service.ts";
import { duration, readManifest } from "../resource-fields.ts";
import { LOAD_BALANCER } from "../resources/load-balancer.ts";
import { POLICY } from "../resources/policy.ts";
import { readDefinition } from "../vm/definition-format.ts";

/** The fields of these kinds that the service sets itself. */
const OWN_FIELDS = new Set(["name", "vdc", "vms", "labels", "members", "memberLabels"]);

type Reader = shape.FieldCodec["read"];

/** Service files are only read. */
function codec(read: Reader): shape.FieldCodec {
  return { read, write: (value) => value };
}

/** For a part of the file that has a format of its own. */
function nested(read: (plain: unknown) => { input: object; violations: Violation[] }): shape.FieldCodec {
  return codec((value, at, violations) => {
    const { input, violations: own } = read(value);
    violations.push(...own.map(({ field, message }) => ({ field: field === "" ? at : `${at}.${field}`, message })));
    return input;
  });
}

function resource({ fields }: typeof LOAD_BALANCER | typeof POLICY): shape.FieldCodec {
  const settable = Object.fromEntries(Object.entries(fields).filter(([name]) => !OWN_FIELDS.has(name)));
  return nested((plain) => readManifest({ fields: settable }, plain));
}

/** An object with one duration, whose key lacks the `Ms` of its field. */
function timed(fields: shape.Fields, key: string): shape.FieldCodec {
  return codec((value, at, violations) => {
    const { [key]: ms, ...others } = shape.readObject(value, { ...fields, [key]: duration }, at, violations) ?? {};
    return { ...others, ...(ms !== undefined && { [`${key}Ms`]: ms }) };
  });
}

const decimal = codec((value, field, violations) => {
  if (typeof value === "number" || (typeof value === "string" && /^\d*\.?\d+$/.test(value))) return Number(value);
  return void violations.push({ field, message: `expected a number, not ${JSON.stringify(value)}` });
});

const ENDPOINT = { port: shape.integer, path: shape.text };
const METRIC = { role: shape.text, ...ENDPOINT, target: decimal };

const ROLE: shape.Fields = {
  vm: nested(readDefinition),
  template: shape.text,
  count: shape.integer,
  min: shape.integer,
  max: shape.integer,
  after: shape.stringList,
  ready: timed(ENDPOINT, "timeout"),
  drain: timed(ENDPOINT, "timeout"),
  autoscale: timed({ cpuPercent: shape.integer, sessions: shape.integer, metric: shape.object(METRIC) }, "window"),
  placement: shape.list(resource(POLICY)),
  loadBalancer: resource(LOAD_BALANCER),
};

const roles = codec((value, field, violations) => {
  if (!shape.isObject(value)) return void violations.push({ field, message: "expected each role's name, followed by its definition" });
  return Object.entries(value).map(([name, role]) => ({ ...shape.readObject(role, ROLE, `${field}.${name}`, violations), name }));
});

/** Despite violations, it returns the parts that parsed, so that they can be validated too. */
export function readServiceFile(plain: unknown): { input: ServiceDefinition; violations: Violation[] } {
  const violations: Violation[] = [];
  return { input: shape.readObject(plain, { name: shape.text, vdc: shape.text, roles }, "", violations) ?? {}, violations };
}
