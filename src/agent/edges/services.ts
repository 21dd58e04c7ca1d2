/** The service that each kind of edge runs. */
import type { EdgeKind } from "../../model/network/edge.ts";
import type { EdgeContext, EdgeService } from "./service.ts";

export const EDGE_SERVICES: Partial<Record<EdgeKind, (context: EdgeContext) => EdgeService>> = {};
