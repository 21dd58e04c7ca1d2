/** Node states as people read them. JSON output keeps the API's values. */
import { formatNodeState } from "../../../model/node/node.ts";
import { type Color, colorize, type Io } from "../../io.ts";

const COLORS: Readonly<Record<string, Color>> = {
  ready: "green",
  "not-ready": "red",
  unreachable: "red",
  fenced: "red",
  removed: "red",
};

export function colorNodeState(io: Io, state: string): string {
  return colorize(io, COLORS[state] ?? "yellow", formatNodeState(state));
}
