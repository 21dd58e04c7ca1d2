/** Services: groups of VMs that are deployed, scaled and updated as one. */
import { RoostError } from "../../../base/errors.ts";
import type { ServiceMethods } from "../../../base/rpc/rpc.ts";
import { type CallContext, readState } from "../../context.ts";

function unsupported(): never {
  throw new RoostError({ kind: "unsupported", what: "services" });
}

export const serviceService: ServiceMethods<"ServiceService", CallContext> = {
  ListServices: async (request, context) => ({ services: [], read: (await readState(context, request.consistency)).info }),
  GetService: unsupported,
  ApplyService: unsupported,
  ScaleService: unsupported,
  StartService: unsupported,
  StopService: unsupported,
  DeleteService: unsupported,
};
