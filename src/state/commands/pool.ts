/** Storage pools. */
import { text } from "../../base/schema.ts";
import { command } from "./declaration.ts";

export const POOL_COMMANDS = {
  /** A node shall use the pool's folder as it is, although it has no marker, or that of a removed node or deleted pool. */
  "pool.take-over": command({ name: text, nodeId: text }),
};
