/** What each type of resource implements. A plan and an apply run the same methods; in a plan, the session turns changes into dry runs. */
import { precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { followTask } from "../../cli/client/follow-task.ts";
import type { Session } from "../../cli/client/session.ts";
import { Exit } from "../../cli/exit.ts";
import type { Values } from "../../model/resource-fields.ts";
import { type Attributes, declare } from "./schema.ts";

/** The result of the last apply, which Terraform stores with the resource. */
export interface Applied {
  config: Values;
  /** What the cluster made of it. */
  remote: Values;
}

export interface Update {
  id: string;
  config: Values;
  /** Null if the resource has only been imported. */
  applied: Applied | null;
  isDryRun: boolean;
}

export interface Written {
  remote: Values;
  warnings?: string[];
  /** Waits for the work that the change has started. Not called in a plan. */
  finish?: () => Promise<void>;
}

export interface ResourceType {
  /** As in the CLI: `load-balancer`. */
  name: string;
  description: string;
  attributes: Attributes;
  /** The attribute that is unique, if the resource has no `name`. It then has no data source. */
  identifiedBy?: string;
  /** Converts a configuration to a request. @throws RoostError `invalid` */
  parse: (config: Values) => object;
  /** @param id or a name @param applied absent for an import or a data source @throws RoostError `not-found` */
  read: (session: Session, id: string, applied?: Applied | null) => Promise<Values>;
  create: (session: Session, config: Values) => Promise<Written>;
  /** Absent if every change replaces the resource. */
  update?: (session: Session, update: Update) => Promise<Written>;
  delete: (session: Session, id: string, prior: Values) => Promise<void>;
  /** Attributes besides the immutable ones whose change replaces the resource. */
  listReplacements?: (config: Values, applied: Applied) => string[];
  /** The outputs, besides the id, that this update leaves as they are. */
  listStableOutputs?: (planned: Values, prior: Values) => string[];
  /** Throws if the resource must not be destroyed. */
  checkDelete?: (state: Values) => void;
  /** Warnings for a plan that destroys or replaces it. */
  warnDelete?: (session: Session, id: string) => Promise<string[]>;
}

export function getName({ identifiedBy = "name" }: ResourceType, values: Values | null): unknown {
  return values?.[identifiedBy];
}

/** The `uid` of a type whose `id` is its name, as configurations expect. */
export const UID = declare("uid", "string", "output", "The ID in the cluster. Unlike the name, it never passes to another resource.");

/** What identifies the resource in a request. A state that roost 0.1.0 wrote has no `uid` until it is refreshed. */
export function getId(state: Values): string {
  return String(state["uid"] ?? state["id"]);
}

export function requireValid<T>({ input, violations }: { input: T; violations: Violation[] }): T {
  throwIfInvalid(violations);
  return input;
}

/** Empty ids are skipped. */
export async function waitForTasks(session: Session, name: string, ids: readonly string[]): Promise<void> {
  const lines: string[] = [];
  const io = { ...session.io, err: (line: string) => void lines.push(line.trim()) };
  try {
    for (const id of ids) if (id !== "") await followTask({ ...session, io }, { id, name }, { onward: true });
  } catch (error) {
    if (!(error instanceof Exit) || io.signal.aborted) throw error;
    const [reason = "", hint] = lines.slice(-2).map((line) => line.replace(/^\w+: /, ""));
    throw precondition("task-failed", reason, hint);
  }
}
