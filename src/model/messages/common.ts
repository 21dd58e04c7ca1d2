/** Messages that combine others, or that many features use. */
import { formatGeneration } from "../../base/units.ts";
import { type ChangeList, formatChangeList } from "./changes.ts";

/** The optional end of a message. */
export const formatDetail = (detail: string): string => (detail === "" ? "" : `: ${detail}`);

export const COMMON_MESSAGES = {
  quote: (v: { text: string }) => v.text,
  error: (v: { error: string; $errorText: string }) => v.$errorText,
  sequence: (v: { parts: string[]; separator: string }) => v.parts.join(v.separator),
  list: (v: { names: string[]; more: number }) => `${v.names.join(", ")} and ${v.more} more`,
  transition: (v: { from: string; to: string; why: string }) => `${v.from} → ${v.to}: ${v.why}`,
  changed: () => "changed",
  "values-changed": (v: ChangeList) => formatChangeList(v),
  "no-changes": () => "no changes",
  deleted: () => "deleted",
  /** Clients recognize this cause of a task by its text. */
  asked: () => "asked",
  "placed-on-node": (v: { node: string }) => `placed on ${v.node}`,
  "requested-by": (v: { actor: string }) => `requested by ${v.actor}`,
  "changed-from-to": (v: { from: string; to: string }) => `${v.from} → ${v.to}`,
  "node-in-state": (v: { node: string; state: string }) => `node ${v.node} is ${v.state}`,
  "action-requested-by": (v: { action: string; actor: string }) => `${v.action} requested by ${v.actor}`,
  "try-again": () => "try again",
  enabled: () => "enabled",
  disabled: () => "disabled",
  "with-generation": (v: { what: string; generation: number }) => `${v.what} (generation ${formatGeneration(v.generation)})`,
  created: () => "created",
  "action-requested": (v: { action: string }) => `${v.action} requested`,
};
