/** The part of Terraform's plugin protocol 6 that the provider uses. Only the method names and field numbers are fixed by the protocol. */
import type grpc from "@grpc/grpc-js";
import protobuf from "protobufjs";

const SOURCE = `syntax = "proto3";
message Empty {}
message Value { bytes msgpack = 1; }
message Step { string name = 1; }
message Path { repeated Step steps = 1; }
message Diagnostic { int32 severity = 1; string summary = 2; string detail = 3; Path path = 4; }
message Result { repeated Diagnostic diagnostics = 1; }

message Nested { repeated Attribute attributes = 1; int32 nesting = 3; }
message Attribute {
  string name = 1; bytes type = 2; string description = 3;
  bool required = 4; bool optional = 5; bool computed = 6; bool sensitive = 7; Nested nested = 10;
}
message Block { repeated Attribute attributes = 2; string description = 4; }
message Schema { Block block = 2; }
message Capabilities { bool plansDestroy = 1; bool isSchemaCallOptional = 2; }
message Schemas { Schema provider = 1; map<string, Schema> resources = 2; map<string, Schema> dataSources = 3; Capabilities capabilities = 6; }

message ConfigRequest { string type = 1; Value config = 2; }
message RawState { bytes json = 1; }
message UpgradeRequest { string type = 1; RawState raw = 3; }
message ImportRequest { string type = 1; string id = 2; }
message Instance { string type = 1; Value state = 2; bytes private = 3; }
message ChangeRequest { string type = 1; Value prior = 2; Value planned = 3; Value config = 4; bytes private = 5; }
message ReadResult { Value state = 1; repeated Diagnostic diagnostics = 2; bytes private = 3; }
message ImportResult { repeated Instance instances = 1; repeated Diagnostic diagnostics = 2; }
message PlanResult { Value state = 1; repeated Path replacements = 2; bytes private = 3; repeated Diagnostic diagnostics = 4; }
message ApplyResult { Value state = 1; bytes private = 2; repeated Diagnostic diagnostics = 3; }

service Provider {
  rpc GetProviderSchema(Empty) returns (Schemas);
  rpc ValidateProviderConfig(Empty) returns (Empty);
  rpc ValidateResourceConfig(ConfigRequest) returns (Result);
  rpc ValidateDataResourceConfig(Empty) returns (Empty);
  rpc ConfigureProvider(ConfigRequest) returns (Result);
  rpc UpgradeResourceState(UpgradeRequest) returns (ReadResult);
  rpc ImportResourceState(ImportRequest) returns (ImportResult);
  rpc ReadResource(Instance) returns (ReadResult);
  rpc ReadDataSource(ConfigRequest) returns (ReadResult);
  rpc PlanResourceChange(ChangeRequest) returns (PlanResult);
  rpc ApplyResourceChange(ChangeRequest) returns (ApplyResult);
  rpc StopProvider(Empty) returns (Empty);
}
service GRPCController { rpc Shutdown(Empty) returns (Empty); }`;

export type WireValue = { msgpack: Uint8Array } | null;

/** The fields of all requests. Each method reads those that its own request has. */
export interface WireRequest {
  type: string;
  id: string;
  config: WireValue;
  state: WireValue;
  prior: WireValue;
  planned: WireValue;
  raw: { json: Buffer };
  private: Uint8Array;
}

export interface Diagnostic {
  severity: number;
  summary: string;
  detail?: string;
  path?: { steps: { name: string }[] };
}

export const SEVERITY = { error: 1, warning: 2 } as const;
export const NESTING = { single: 1, list: 2 } as const;

const { root } = protobuf.parse(SOURCE);

/** @param fullName `tfplugin6.Provider` */
export function defineService(fullName: string): grpc.ServiceDefinition {
  const { methodsArray } = root.lookupService(fullName.replace(/^.*\./, ""));
  return Object.fromEntries(
    methodsArray.map(({ name, requestType, responseType }) => {
      const request = root.lookupType(requestType);
      const response = root.lookupType(responseType);
      const method: grpc.MethodDefinition<object, object> = {
        path: `/${fullName}/${name}`,
        requestStream: false,
        responseStream: false,
        requestSerialize: (message) => Buffer.from(request.encode(message).finish()),
        requestDeserialize: (bytes) => request.decode(bytes),
        responseSerialize: (message) => Buffer.from(response.encode(message).finish()),
        responseDeserialize: (bytes) => response.decode(bytes),
      };
      return [name, method];
    }),
  );
}
