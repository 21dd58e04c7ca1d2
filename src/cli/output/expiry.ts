/** How long something stays in the trash. */
import type { Io } from "../io.ts";
import type { Column } from "./format.ts";
import { formatElapsed } from "./task.ts";

export function expiryColumn(io: Io): Column<{ expiresAtMs: number }> {
  return {
    header: "EXPIRES IN",
    cell: ({ expiresAtMs }) => (expiresAtMs === 0 ? "never" : formatElapsed(Math.max(0, expiresAtMs - io.nowMs()))),
    right: true,
  };
}
