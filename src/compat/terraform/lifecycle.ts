/** Reads, plans and applies one resource of any type. */
import { isDeepStrictEqual } from "node:util";
import { precondition } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import type { Session } from "../../cli/client/session.ts";
import type { Values } from "../../model/resource-fields.ts";
import { toErrors, toWarnings } from "./diagnostics.ts";
import { DryRuns } from "./dry-run.ts";
import type { Diagnostic } from "./protocol.ts";
import { type Applied, getId, getName, type ResourceType, type Written } from "./resource-type.ts";
import {
  fillUnknown,
  hasSameInputs,
  listImmutableChanges,
  pickConfigured,
  planUnknown,
  planUpdate,
  refresh,
  undoesChange,
  withConfigured,
} from "./state.ts";

/**
 * The provider's private data in Terraform's state. `isUnfinished`: the last apply failed or was interrupted after its change was accepted.
 * `drifted`: what the last refresh found, if its inputs differ from `remote`.
 */
type Memo = (Applied & { drifted?: Values | undefined; isUnfinished: boolean }) | null;

export interface Outcome {
  state: Values | null;
  memo: Memo;
  replacements?: string[];
  diagnostics?: Diagnostic[];
}

export interface Change {
  type: ResourceType;
  prior: Values | null;
  /** Null if the resource is to be destroyed. */
  config: Values | null;
  /** The configuration that an update was planned with. Terraform applies `ignore_changes` only to that one, and not to the apply's. */
  plannedConfig?: Values | null;
  memo: Memo;
}

export async function read(session: Session, type: ResourceType, state: Values, memo: Memo): Promise<Outcome> {
  const remote = await findRemote(session, type, state, memo);
  if (remote === null) return { state: null, memo: null };
  const hasDrifted = memo !== null && !hasSameInputs(type.attributes, remote, memo.remote);
  // The state may still have a change that someone has undone since.
  const stored = memo?.drifted !== undefined ? withConfigured(type.attributes, state, memo.config) : state;
  return {
    state: refresh(type.attributes, remote, stored, memo?.config, memo?.remote),
    memo: memo && { ...memo, drifted: hasDrifted ? remote : undefined },
  };
}

/** Returns null if the resource has been deleted, even if another one has taken its name. */
async function findRemote(session: Session, type: ResourceType, state: Values, memo: Memo): Promise<Values | null> {
  const remote = await type.read(session, getId(state), memo).catch(ignore("not-found", null));
  return remote !== null && (!isUnbound(type, state) || mayBind(state, remote)) ? remote : null;
}

function isUnbound({ attributes }: ResourceType, state: Values): boolean {
  return "uid" in attributes && (state["uid"] ?? null) === null;
}

/** For the first refresh of a state without `uid`: whether what has the name now agrees with it in all that can never change. */
function mayBind(state: Values, remote: Values): boolean {
  // An image is as old as its oldest copy, which may have gone with its node.
  const fixed = ["id", "vdc", state["checksum"] ? "checksum" : "created_at_ms"];
  return fixed.every((name) => (state[name] ?? null) === null || state[name] === remote[name]);
}

/** @param replaced for a create, the resource of the same name that is already in Terraform's state */
export async function plan(session: Session, dryRuns: DryRuns, change: Change, replaced: Values | undefined): Promise<Outcome> {
  const { type, prior, config, memo } = change;
  const { attributes } = type;
  if (config === null) return { state: null, memo, diagnostics: toWarnings(await planDeletion(session, type, prior)) };
  if (prior === null) {
    const losses = await planDeletion(session, type, replaced ?? null);
    dryRuns.reserveName(type, config);
    const { warnings = [] } = await dryRuns.run(session, { type, config, replaced }, (dry) => type.create(dry, config));
    dryRuns.add(type, config);
    return { state: planUnknown(attributes, config), memo: null, diagnostics: toWarnings([...losses, ...warnings]) };
  }
  const isAsApplied = memo !== null && memo.drifted === undefined && !memo.isUnfinished;
  if (isAsApplied && isDeepStrictEqual(config, memo.config)) return { state: prior, memo };

  const replacements = [
    ...listImmutableChanges(attributes, config, prior, memo),
    ...((memo && type.listReplacements?.(config, memo)) ?? []).filter((name) => !isDeepStrictEqual(config[name], prior[name])),
  ];
  if (replacements.length > 0) {
    const diagnostics = toWarnings(await planDeletion(session, type, prior));
    return { state: planUnknown(attributes, config), memo, replacements, diagnostics };
  }
  const { remote, warnings = [] } = await dryRuns.run(session, { type, config }, (dry) => update(dry, change, true));
  const predicted = remote === null ? planUnknown(attributes, config, prior) : planUpdate(attributes, config, prior, remote);
  const recorded = memo === null ? listRecorded(type, config, prior) : [];
  const isUnfinished = memo?.isUnfinished === true;
  if (!isUnfinished && recorded.length === 0 && hasSameInputs(attributes, predicted, prior)) return { state: prior, memo };
  dryRuns.add(type, config);
  const state = withConfigured(attributes, predicted, config, prior, isUnfinished ? null : memo?.config);
  const stable = isUnfinished ? [] : (type.listStableOutputs?.(state, prior) ?? []).map((name) => [name, prior[name]] as const);
  const notes = recorded.map((name) => `${String(prior["name"])} was imported, so its ${name} is only recorded; to apply it, use -replace`);
  return { state: { ...state, ...Object.fromEntries(stable) }, memo, diagnostics: toWarnings([...warnings, ...notes]) };
}

/** Returns its warnings, or throws if the resource must stay. */
async function planDeletion(session: Session, type: ResourceType, state: Values | null): Promise<string[]> {
  if (state === null) return [];
  type.checkDelete?.(state);
  return (await type.warnDelete?.(session, String(state["id"]))) ?? [];
}

/** The attributes that say how an imported resource was created, and that the import could not confirm. */
function listRecorded({ attributes }: ResourceType, config: Values, prior: Values): string[] {
  return Object.keys(attributes).filter(
    (name) => attributes[name]?.immutable === "initial" && config[name] !== null && !isDeepStrictEqual(config[name], prior[name]),
  );
}

async function update(session: Session, { type, prior, config, memo }: Change, isDryRun: boolean): Promise<Written> {
  const id = getId(prior!);
  return (await type.update?.(session, { id, config: config!, applied: memo, isDryRun })) ?? { remote: await type.read(session, id) };
}

/** An update writes all attributes, and Terraform does not refresh a plan that has been saved or has waited for approval. */
async function requireCurrentPlan(session: Session, change: Change, prior: Values, wanted: Values): Promise<void> {
  const { type, config, memo } = change;
  const toError = (what: string): Error =>
    precondition("stale-plan", `${type.name} ${String(getName(type, prior))} ${what}`, "create a new plan");
  const now = await findRemote(session, type, prior, memo);
  if (now === null) throw toError("has been deleted since the plan");
  const seen = memo?.drifted ?? memo?.remote ?? prior;
  if (hasSameInputs(type.attributes, seen, now)) return;
  const { remote } = await new DryRuns().run(session, { type, config: wanted }, (dry) => update(dry, { ...change, config: wanted }, true));
  const result = remote ?? seen;
  const undone = Object.entries(type.attributes).flatMap(([name, { role }]) =>
    role !== "output" && undoesChange(seen[name], now[name], result[name], config?.[name]) ? name : [],
  );
  if (undone.length > 0) throw toError(`has changed since the plan, which would undo that change to ${undone.join(", ")}`);
}

/** A resource that exists must enter the state even if its work fails, or Terraform would lose track of it. */
export async function apply(session: Session, change: Change, planned: Values | null): Promise<Outcome> {
  const { type, prior, config } = change;
  if (planned === null || config === null) {
    const bound = isUnbound(type, prior!) ? await findRemote(session, type, prior!, change.memo) : prior;
    if (bound !== null) await type.delete(session, getId(bound), prior!).catch(ignore("not-found"));
    return { state: null, memo: null };
  }
  const wanted = change.plannedConfig ?? config;
  if (prior !== null) await requireCurrentPlan(session, change, prior, wanted);
  const written = prior === null ? await type.create(session, config) : await update(session, { ...change, config: wanted }, false);
  const errors: Diagnostic[] = [];
  let { remote } = written;
  try {
    await written.finish?.();
    if (written.finish !== undefined) remote = await type.read(session, getId(remote), { config: wanted, remote });
  } catch (error) {
    errors.push(...toErrors(error));
  }
  return {
    state: fillUnknown(type.attributes, planned, remote),
    memo: { config: pickConfigured(type.attributes, wanted, config), remote, isUnfinished: errors.length > 0 },
    diagnostics: [...toWarnings(written.warnings), ...errors],
  };
}
