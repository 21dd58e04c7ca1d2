/** Node states as people read them. JSON output keeps the API's values. */
import { type Color, colorize, type Io } from "../../io.ts";

const NAMES: Readonly<Record<string, string>> = { "not-ready": "not ready", maintenance: "in maintenance" };

const COLORS: Readonly<Record<string, Color>> = {
  ready: "green",
  "not-ready": "red",
  unreachable: "red",
  fenced: "red",
  removed: "red",
};

export function formatNodeState(state: string): string {
  return NAMES[state] ?? state;
}

export function colorNodeState(io: Io, state: string): string {
  return colorize(io, COLORS[state] ?? "yellow", formatNodeState(state));
}
