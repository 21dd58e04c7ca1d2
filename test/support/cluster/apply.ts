/** Applying as replicas do, where nothing may fail that was not meant to. */
import { type ApplyResult, apply } from "../../../src/state/apply.ts";

/** @throws what an applier threw: a replica would refuse the command and go on, a test must not. */
export function applyStrict(...args: Parameters<typeof apply>): ApplyResult {
  const applied = apply(...args);
  if (applied.failure !== undefined) throw applied.failure;
  return applied;
}
