import type { DefinitionInput, ReceivedDefinition } from "../../../src/model/vm/definition-format.ts";
import { serviceDefinition } from "../../../src/base/rpc/rpc.ts";

/** What a server receives when a caller sends this definition: what the caller left out is there, empty. */
export function asReceived(sent: DefinitionInput): ReceivedDefinition {
  const method = serviceDefinition("roost.v1.VmService")["CreateVm"]!;
  const request = method.requestDeserialize(method.requestSerialize({ definitions: [sent] })) as { definitions: [ReceivedDefinition] };
  return request.definitions[0];
}
