/** How a command is declared: its fields, from which its type follows, and who may propose it. */
import { type Fields, object, type InferObject, type Schema } from "../base/schema.ts";

export interface CommandSpec<Content> {
  fields: Schema<Content>;
  /** Only the leader decides this, so it is not accepted from other peers. */
  byLeader: boolean;
}

export function command<const F extends Fields>(fields: F, { byLeader = false }: { byLeader?: boolean } = {}): CommandSpec<InferObject<F>> {
  return { fields: object(fields), byLeader };
}
