/** Loads protobuf message types on first use, because loading them all takes longer than the rest of a CLI command. */
import protobuf from "protobufjs";
import { descriptor } from "../../gen/descriptor.ts";
import { assert } from "../errors.ts";

/** A package, message, enum or service as the descriptor has it. */
interface Declaration {
  nested?: Record<string, Declaration>;
  fields?: Record<string, protobuf.IField>;
  methods?: Record<string, protobuf.IMethod>;
}

export interface MethodDeclaration {
  /** Full names, such as `roost.v1.ListVmsRequest`. */
  requestType: string;
  responseType: string;
  requestStream: boolean;
  responseStream: boolean;
}

const root = new protobuf.Root();
const loaded = new Map<string, protobuf.Type>();

function findDeclaration(fullName: string): Declaration | undefined {
  return fullName.split(".").reduce<Declaration | undefined>((parent, name) => parent?.nested?.[name], descriptor as Declaration);
}

function packageName(fullName: string): string {
  return fullName.slice(0, fullName.lastIndexOf("."));
}

/** @param fullName `roost.v1.Vm` */
export function messageType(fullName: string): protobuf.Type {
  let type = loaded.get(fullName);
  if (type === undefined) loaded.set(fullName, (type = loadMessage(fullName)));
  return type;
}

/** Adds the message and every type that it refers to. No message refers to another package. */
function loadMessage(fullName: string): protobuf.Type {
  const scope = packageName(fullName);
  const declarations = findDeclaration(scope)?.nested ?? {};
  const namespace = root.define(scope);
  const names = new Set([fullName.slice(scope.length + 1)]);
  for (const name of names) {
    const declaration = declarations[name];
    // Scalar types have no declaration.
    if (declaration === undefined || namespace.get(name) !== null) continue;
    namespace.addJSON({ [name]: declaration as protobuf.AnyNestedObject });
    const added = namespace.get(name);
    if (added instanceof protobuf.Type) compileOnFirstUse(added);
    for (const field of Object.values(declaration.fields ?? {})) names.add(field.type);
  }
  return root.resolveAll().lookupType(fullName);
}

const GENERATORS = {
  encode: protobuf.encoder,
  decode: protobuf.decoder,
  fromObject: protobuf.converter.fromObject,
  toObject: protobuf.converter.toObject,
};

/** protobufjs compiles five functions for a type as soon as one is called. A CLI command needs only two of them for each type. */
function compileOnFirstUse(type: protobuf.Type): void {
  const { Reader, Writer, util } = protobuf;
  for (const [name, generate] of Object.entries(GENERATORS)) {
    const compileAndCall = (...args: unknown[]): unknown => {
      const types = type.fieldsArray.map((field) => field.resolve().resolvedType);
      const compiled = generate(type)({ Reader, Writer, util, types }) as (...args: unknown[]) => unknown;
      Reflect.set(type, name, compiled);
      return compiled.apply(type, args);
    };
    Reflect.set(type, name, compileAndCall);
  }
}

/** The methods of a service by name. @param service `roost.v1.VmService` */
export function serviceMethods(service: string): Record<string, MethodDeclaration> {
  const methods = findDeclaration(service)?.methods;
  assert(methods !== undefined, `proto/ has no service ${service}`);
  const scope = packageName(service);
  return Object.fromEntries(
    Object.entries(methods).map(([name, { requestType, responseType, requestStream = false, responseStream = false }]) => [
      name,
      { requestType: `${scope}.${requestType}`, responseType: `${scope}.${responseType}`, requestStream, responseStream },
    ]),
  );
}
