/** How a command is declared: its fields, from which its type follows, who may propose it, and its level. */
import { type Fields, object, type InferObject, type Schema } from "../base/schema.ts";
import { MIN_LEVEL } from "../model/cluster/feature-level.ts";

export interface CommandSpec<Content> {
  fields: Schema<Content>;
  /** The feature level that introduced it. It is proposed only once all nodes support that level (src/state/feature-levels.ts). */
  level: number;
  /** Only the leader decides this, so it is not accepted from other peers. */
  byLeader: boolean;
}

export function command<const F extends Fields>(
  fields: F,
  { level = MIN_LEVEL, byLeader = false }: { level?: number; byLeader?: boolean } = {},
): CommandSpec<InferObject<F>> {
  return { fields: object(fields), level, byLeader };
}
