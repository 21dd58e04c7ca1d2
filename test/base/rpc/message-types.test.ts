/** Messages that are loaded one at a time encode and decode exactly as those that @grpc/proto-loader loads all at once. */
import type grpc from "@grpc/grpc-js";
import protobuf from "protobufjs";
import t from "tap";
import { messageType, serviceMethods } from "../../../src/base/rpc/message-types.ts";
import { serviceDefinition } from "../../../src/base/rpc/rpc.ts";
import { packageDefinition } from "../../support/package-definition.ts";

const SCALARS: Record<string, unknown[]> = { string: ["", "a"], bytes: [Buffer.alloc(0), Buffer.from("a")], bool: [false, true] };

/** Sets every field, to its zero value or to another one. Whether a zero value is sent depends on the field's presence rule. */
function fill(type: protobuf.Type, variant: 0 | 1, depth = 0): object {
  const entries = type.fieldsArray.map(({ name, type: scalar, resolvedType, map, repeated }) => {
    const nested = resolvedType instanceof protobuf.Type && (depth < 3 ? fill(resolvedType, variant, depth + 1) : {});
    const value = nested || (SCALARS[scalar]?.[variant] ?? variant);
    return [name, map ? { key: value } : repeated ? [value, value] : value] as const;
  });
  return Object.fromEntries(entries);
}

t.test("every method has the same path and codecs", (t) => {
  for (const [service, declared] of Object.entries(packageDefinition).filter(([, one]) => !("format" in one))) {
    const actual = serviceDefinition(service as Parameters<typeof serviceDefinition>[0]);
    for (const [name, { requestType, responseType }] of Object.entries(serviceMethods(service))) {
      const describe = (method: grpc.MethodDefinition<object, object>): unknown[] =>
        ([0, 1] as const).map((variant) => {
          const request = method.requestSerialize(fill(messageType(requestType), variant));
          const response = method.responseSerialize(fill(messageType(responseType), variant));
          const decoded = [method.requestDeserialize(request), method.responseDeserialize(response)];
          return JSON.stringify([method.path, method.requestStream, method.responseStream, request, response, decoded]);
        });
      t.same(describe(actual[name]!), describe((declared as grpc.ServiceDefinition)[name]!), `${service}.${name}`);
    }
  }
  t.end();
});

t.test("a long list survives being encoded in parts", (t) => {
  const { responseSerialize, responseDeserialize } = serviceDefinition("roost.v1.VmService")["ListVms"]!;
  const vms = Array.from({ length: 1_001 }, (_, number) => ({ number }));
  const decoded = responseDeserialize(responseSerialize({ vms, nextPageToken: "next" })) as { vms: typeof vms; nextPageToken: string };
  t.same([decoded.vms.map(({ number }) => ({ number })), decoded.nextPageToken], [vms, "next"]);
  t.end();
});
