import { fromJSON } from "@grpc/proto-loader";
import { descriptor, loaderOptions } from "../../src/gen/descriptor.ts";

/** All of proto/, as a client that uses @grpc/proto-loader sees it. */
export const packageDefinition = fromJSON(descriptor, loaderOptions);
