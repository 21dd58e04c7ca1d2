/** Virtual machines. Definitions are checked completely before anything is proposed. */
import { invalid, precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { OverlayMap } from "../../base/overlay-map.ts";
import { sha512Crypt } from "../../base/crypto/sha512-crypt.ts";
import { parseKeyValue } from "../../base/text/option-values.ts";
import { desire, rejectStoppedBySignal, VM_ACTIONS } from "../../model/vm/actions.ts";
import { validateGuestPassword, withPasswordHash } from "../../model/vm/cloud-init.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { type DiskDefinition, type Vm, VM_LIMITS } from "../../model/vm/vm.ts";
import { newVm } from "../../model/vm/new-vm.ts";
import { findSelfTest, isCanaryName } from "../../model/self-test/self-test.ts";
import { planMigrations } from "../../controllers/placement/migration-plan.ts";
import { listUnmetPreferences, listHardRejections } from "../../scheduler/manual.ts";
import type { CreateVmRequest__Output, CreateVmResponse, MigrateVmRequest__Output, Vm as VmMessage } from "../../gen/roost/v1/vm.ts";
import type { CommandResult } from "../../state/outcome.ts";
import { serveActions } from "../actions.ts";
import { actorName } from "../auth/authenticate.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, proposeOnce, readState, serveRead } from "../context.ts";
import { toHistory, toVm, toCloudInstance, toBriefVm } from "../messages/convert.ts";
import { precheckNewVms, planCreate } from "./create-dry-run.ts";
import { findDeletion, findNode, findVm, paginate, type Purpose } from "../lookup.ts";
import { trashMethods } from "./trash.ts";
import { adoptMethods } from "./adopt.ts";
import { changeVm } from "./update.ts";
import { checkMacs, type VmCandidate, warnIgnoredPolicies, warnUnknownBridges, warnUnpausableDisks, warnTinyDisks } from "./admission.ts";
import { describeVmWait } from "../../model/health/wait-reasons.ts";
import { requireInVdcs, unfiltered } from "../auth/vdc-scope.ts";
import { mapSliced, pauseIfSlow, runPacedOnce, runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import { watchChanges } from "../watch.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { formatVmState, parseVmState } from "../../model/vm/lifecycle.ts";
import { findLocalPool } from "../../model/placement/constraints.ts";
import { localPoolHint } from "../../model/volume/disk-move.ts";
import { createHaEvaluator } from "../../controllers/ha/verdict.ts";
import type { Command } from "../../state/commands.ts";
import { addHaVerdicts } from "../messages/ha-verdicts.ts";
import { waitForNodes } from "../wait-for-nodes.ts";
import { validateAll } from "./candidates.ts";
import { resolveOrigin } from "./origin.ts";
import { findDetachedDisks } from "../data-loss.ts";
import { findSourceBlocker } from "../../model/placement/migration-blockers.ts";
import { findCopyBlocker } from "../../model/volume/disk-transfer.ts";
import { requireOnHost } from "../../model/cloud/cloud.ts";
import { expandUserData } from "../../model/vm/stored-user-data.ts";
import { formatPendingReasons, formatText } from "../../model/messages/format.ts";
import { getVmOverheadMib } from "../../model/placement/capacity.ts";
import { buildPage } from "../pages.ts";
import type { Steps } from "../../base/async/steps.ts";
import { requireTenantBatch } from "./tenant-batch.ts";
import { nodeName } from "../../model/node/name.ts";
import { toDefinition } from "../../model/vm/definition-message.ts";
import { asState } from "../../state/state.ts";
import { warnFormerMembers } from "./former-members.ts";
import { warnUnknownUserData } from "./first-boot.ts";
import { addUsedBytes, listVmVolumes } from "../volume/space.ts";

async function applyPassword(request: CreateVmRequest__Output, context: CallContext): Promise<CreateVmRequest__Output> {
  const { definitions, password } = request;
  if (password === "") return request;
  throwIfInvalid(validateGuestPassword(password));
  // Hashing blocks the main thread for tens of milliseconds, and any tenant can request it.
  const hash = await runPacedOnce(context, () => sha512Crypt(password));
  return { ...request, definitions: definitions.map((definition) => withPasswordHash(definition, hash)) };
}

/** A node that violates only a preference requires --force. */
function requirePreferencesMet(view: View, vm: Vm, node: Node | null, force: boolean): void {
  const reasons = node === null || force ? [] : listUnmetPreferences(view, vm, node.id);
  if (reasons.length === 0 || node === null) return;
  throw precondition(
    "node-not-preferred",
    `${node.name} is not a preferred node for VM ${vm.definition.name}: ${reasons.join("; ")}`,
    'pass `--force` to use the node anyway; "must" policies still apply',
  );
}

/** Fails immediately if the requested node cannot run the VM. */
function requirePlaceable(view: View, vm: Vm, node: Node | null, force: boolean): void {
  const { name } = vm.definition;
  const reasons = node === null ? [] : listHardRejections(view, vm, node);
  const isTied = vm.homeNodeId !== null && vm.homeNodeId !== node?.id && findLocalPool(view, vm.definition) !== null;
  if (node !== null && reasons.length > 0)
    throw precondition(
      "node-unsuitable",
      `${node.name} cannot run VM ${name} right now: ${reasons.join("; ")}`,
      isTied
        ? findCopyBlocker(view, vm) === null
          ? `first copy its local disks there with \`roost vm migrate ${name} --node ${node.name} --wait\``
          : localPoolHint(view, vm.definition, vm.desired.power === "on")
        : "fix the cause, choose another node, or omit `--node`; `--force` does not override this",
    );
  requirePreferencesMet(view, vm, node, force);
}

/** A view that contains the VM, as if it had just been created. */
function viewWithVm(view: View, vm: Vm): View {
  return Object.create(view, { vms: { value: new OverlayMap(view.vms, [[vm.id, vm]]) } }) as View;
}

/** Checks each VM on its own. One that does not fit alongside the others stays pending, with a reason. */
function* requireNewPlaceable(
  view: View,
  candidates: readonly VmCandidate[],
  node: Node | null,
  request: CreateVmRequest__Output,
): Steps<void> {
  const { cluster } = view;
  if (node === null || cluster === null) return;
  const starts = !request.hold && !request.stopped;
  for (const { id, definition } of candidates) {
    // Either the request is a retry or the name is taken. The applier decides which.
    if (view.vmIdByName.has(definition.name)) continue;
    const by = { cluster, overheadMib: getVmOverheadMib(view), atMs: 0, index: view.index, actor: "" };
    const row = newVm({ id, number: 0, definition, hold: false, nodeId: node.id, power: "on" }, [], by);
    const vm: Vm = isCanaryName(findSelfTest(view), definition.name) ? { ...row, isCanary: true } : row;
    // Only policies look up this VM in the view.
    const there = view.policies.size === 0 ? view : viewWithVm(view, vm);
    if (starts) requirePlaceable(there, vm, node, request.force);
    else requirePreferencesMet(there, vm, node, request.force);
    yield;
  }
}

const ABORT_CLEANUP_TIMEOUT_MS = 10_000;

async function planMigration(context: CallContext, request: MigrateVmRequest__Output, found: Vm, before: View): Promise<Command> {
  const view = await waitForAbortedMigration(context, before, found);
  const vm = findVm(view, request.vm);
  requireOnHost(view, vm, "migrate it");
  const { mode } = request;
  if (mode !== "" && mode !== "live" && mode !== "cold") throw invalid("mode", `expected live or cold, not ${JSON.stringify(mode)}`);
  if (mode === "live" || (mode === "" && vm.claim !== null)) return planLiveMigration(request, vm, view);
  if (vm.claim !== null) {
    throw precondition(
      "vm-not-stopped",
      `VM ${vm.definition.name} is ${formatVmState(vm.state)}, and \`--cold\` requires a stopped VM`,
      `omit \`--cold\` to migrate it live, or stop it first with \`roost vm stop ${vm.definition.name} --wait\``,
    );
  }
  if (request.node === "") throw invalid("node", "is required to migrate a stopped VM");
  const node = findNode(view, request.node);
  requirePreferencesMet(view, vm, node, request.force);
  return { type: "vm.rehome", vmId: vm.id, nodeId: node.id };
}

/** A retry often follows an abort at once, while the previous target is still cleaning up. */
async function waitForAbortedMigration(context: CallContext, view: View, { id, migration }: Vm): Promise<View> {
  if (migration === undefined || migration.phase === "incoming") return view;
  const isCleanedUp = (): boolean => context.store.view().vms.get(id)?.migration === undefined;
  await waitForNodes(context, isCleanedUp, migration.claim.nodeId, ABORT_CLEANUP_TIMEOUT_MS);
  return context.store.view();
}

function planLiveMigration(request: MigrateVmRequest__Output, vm: Vm, view: View): Command {
  const node = request.node === "" ? null : findNode(view, request.node);
  // The applier detects a command that has nothing left to do.
  const isThere = node !== null && (vm.claim?.nodeId === node.id || vm.migration?.claim.nodeId === node.id);
  if (!isThere) requirePreferencesMet(view, vm, node, request.force);
  const { moves, blocked } = isThere ? { moves: [], blocked: [] } : planMigrations(view, [vm.id], { seed: vm.id, only: node?.id ?? null });
  const [move] = moves;
  const reason = blocked[0]?.reasons.join("; ") ?? "";
  if (!isThere && move === undefined)
    throw precondition(
      "migration-blocked",
      `cannot migrate VM ${vm.definition.name}: ${reason === "" ? "no other node can run it" : reason}`,
      adviseOnLocalDisks(view, vm),
    );
  const chosen = move ?? { nodeId: node?.id ?? "", generation: vm.claim?.generation ?? 0 };
  return { type: "vm.migrate", vmId: vm.id, ...chosen, why: "" };
}

/** While another operation is in the way, it would make the commands of this hint fail too. */
function adviseOnLocalDisks(view: View, vm: Vm): string | undefined {
  if (findCopyBlocker(view, vm) === null || findSourceBlocker(view, vm)?.code === "under-way") return undefined;
  return localPoolHint(view, vm.definition, vm.desired.power === "on");
}

/** Proposes a command about the VM that the request names, and returns the VM as it is afterwards. */
async function actOnVm(
  context: CallContext,
  { vm: name, requestId }: { vm: string; requestId: string },
  toCommand: (vm: Vm, view: View) => Command | Promise<Command>,
  purpose: Purpose = "use",
): Promise<{ vm: VmMessage; task: string }> {
  let found: Vm | undefined;
  const { id, taskId: task } = await proposeOnce(context, requestId, (view) => toCommand((found = findVm(view, name, purpose)), view));
  const view = context.store.view();
  // A VM that was deleted immediately no longer has a row.
  const vm = view.vms.get(found?.id ?? id) ?? (found && asDeleted(found));
  return { vm: vm === undefined ? { id, name, state: "deleted" } : toVm(view, vm, context.identity), task };
}

function planStart(
  view: View,
  vm: Vm,
  action: "start" | "unpause",
  { node: only, force = false }: { node: string; force?: boolean },
): Command {
  const node = only === "" ? null : findNode(view, only);
  const nodeId = node?.id ?? null;
  if (node !== null) requireOnHost(view, vm, "start it on a node");
  if (vm.claim === null) requirePlaceable(view, vm, node, force);
  else if (node !== null) requireOnNode(view, vm, vm.claim.nodeId, node);
  if (action === "unpause") rejectStoppedBySignal(vm);
  // A held VM is already `pending`, and starting it releases it to the scheduler. A pending VM can be started again to change or clear
  // its requested node.
  const asksAnew = vm.desired.hold || (vm.state === "pending" && nodeId !== vm.desired.nodeId);
  return { type: "vm.desire", vmId: vm.id, action: action === "start" && asksAnew ? "deploy" : action, nodeId };
}

function chooseResumeAction({ state, desired, definition: { name } }: Vm): "start" | "unpause" {
  if (state === "paused") return "unpause";
  if (state === "suspended" || desired.power === "on") return "start";
  const hint = `start it with \`roost vm start ${name}\``;
  throw precondition("vm-not-suspended", `VM ${name} is ${formatVmState(state)}, not suspended or paused`, hint);
}

/** Starting does not move a VM. If the user names a different node, the error explains how to migrate it. */
function requireOnNode(view: View, vm: Vm, hereId: string, wanted: Node): void {
  if (hereId === wanted.id) return;
  const { name } = vm.definition;
  const hint = `migrate it with \`roost vm migrate ${name} --node ${wanted.name}\``;
  throw precondition("already-on-node", `VM ${name} is already on ${view.nodes.get(hereId)?.name ?? hereId}`, hint);
}

function asDeleted(vm: Vm): Vm {
  return { ...vm, state: "deleted", claim: null, desired: { ...vm.desired, deleted: true } };
}

/** Omits VMs that have since been deleted, and their tasks. */
function toCreateResponse({ identity }: CallContext, view: View, { ids = [], taskIds = [] }: CommandResult): CreateVmResponse {
  const made = ids.flatMap((id, i) => {
    const vm = view.vms.get(id);
    return vm === undefined ? [] : [{ vm: toVm(view, vm, identity), task: taskIds[i] ?? "" }];
  });
  return { vms: made.map(({ vm }) => vm), tasks: made.map(({ task }) => task), revision: view.index };
}

/** @param errors one list per definition in the request */
function rejectInvalidDefinitions(errors: readonly Violation[][]): void {
  const violations = errors.flatMap((own, i) =>
    own.map(({ field, message }) => ({ field: errors.length === 1 ? field : `definitions[${i}].${field}`, message })),
  );
  throwIfInvalid(violations, "nothing was created");
}

/** Previews a create. The command would accept what only this closer look finds, so that is a warning. */
async function dryRunCreate(
  context: CallContext,
  view: View,
  command: Command<"vm.create">,
  request: CreateVmRequest__Output,
): Promise<CreateVmResponse> {
  const { vms, state, faults, unknown } = await planCreate(context, asState(context.store.view()), command);
  const warnings = faults.flatMap((own, i) =>
    own.map(
      ({ field, message }) => `${vms[i]!.definition.name} would be created, but cannot start until this is fixed: ${field}: ${message}`,
    ),
  );
  const judge = createHaEvaluator(state);
  // The real request gets other ids for its new volumes.
  const withoutPlannedId = ({ volumeId, ...disk }: DiskDefinition): DiskDefinition =>
    volumeId !== undefined && view.volumes.has(volumeId) ? { ...disk, volumeId } : disk;
  const planned = await mapSliced(context, vms, (vm): VmMessage => ({
    name: vm.definition.name,
    state: request.stopped ? "stopped" : "pending",
    definition: toDefinition({ ...vm.definition, disks: vm.definition.disks.map(withoutPlannedId) }, true),
    desired: request.stopped ? "off" : "on",
    hold: request.hold,
    requestedNode: request.node,
    node: nodeName(view, vm.claim?.nodeId ?? null),
    instance: toCloudInstance(view, vm),
    pendingReasons: formatPendingReasons(vm.pendingReasons),
    warnings: vm.warnings.map(formatText),
    ha: judge(vm),
  }));
  return { vms: planned, revision: view.index, skippedChecks: unknown, warnings };
}

export const vmService: ApiHandlers<"VmService"> = {
  async CreateVm(received, context) {
    const overrides = await applyPassword(received, context);
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const first = findCachedResult(context, view, overrides.requestId);
    if (first !== null) return toCreateResponse(context, view, first);
    const batch = { field: "definitions", hint: "create them with several requests, each with a lower `--count` and other names" };
    requireTenantBatch(context, overrides.definitions, batch);
    if (overrides.definitions.length > VM_LIMITS.batch)
      throw invalid("definitions", `expected at most ${VM_LIMITS.batch} definitions per request, not ${overrides.definitions.length}`);
    const origin = await pauseIfSlow(() => resolveOrigin(context, view, overrides));
    const request = { ...overrides, definitions: origin.definitions };
    // A template or a source VM adds its own devices.
    requireTenantBatch(context, request.definitions, batch);
    const only = request.node === "" ? null : findNode(view, request.node);
    if (only?.state === "removed") throw invalid("node", `node ${only.name} was removed`);
    const candidates = await pauseIfSlow(() => validateAll(origin, view, only, context));
    const warnings = [
      ...origin.warnings,
      ...warnTinyDisks(overrides.definitions),
      ...warnUnknownUserData(overrides.definitions),
      ...checkMacs(view, candidates, "nothing was created"),
      ...warnUnknownBridges(view, candidates),
      ...warnIgnoredPolicies(view, candidates),
      ...warnFormerMembers(view, candidates, request.replacedId),
      ...candidates.flatMap(({ definition }) => warnUnpausableDisks(definition)),
    ];
    await runSlicedIfSlow(context, requireNewPlaceable(view, candidates, only, request));
    const succession = request.replacedId !== "" && { replacedId: request.replacedId };
    if (origin.copyFrom !== null) {
      const clone = {
        type: "vm.clone",
        from: origin.copyFrom,
        vms: candidates,
        nodeId: only?.id ?? null,
        start: !request.stopped,
        ...succession,
      } as const;
      const result = await propose(context, clone, request.requestId);
      return { ...toCreateResponse(context, context.store.view(), result), warnings };
    }
    const power = request.stopped ? "off" : "on";
    const command: Command<"vm.create"> = {
      type: "vm.create",
      vms: candidates.map(({ id, definition }) => ({ id, definition, hold: request.hold, nodeId: only?.id ?? null, power })),
      ...succession,
    };
    // If the VMs are not started yet, their disk sources can still be added later.
    if (power === "on" && !request.hold) {
      const violations = await precheckNewVms(context, view, command, only);
      // Callers who may not use a file must not learn whether it exists.
      if (violations.some((own) => own.length > 0)) requireInVdcs(context.identity, view, { command, what: "CreateVm" });
      rejectInvalidDefinitions(violations);
    }
    if (context.isDryRun) {
      // This commits nothing, but throws if the state machine would refuse the command.
      await propose(context, command, "");
      const planned = await dryRunCreate(context, view, command, request);
      return { ...planned, warnings: [...warnings, ...(planned.warnings ?? [])] };
    }
    const result = await propose(context, command, request.requestId);
    return { ...(await pauseIfSlow(() => toCreateResponse(context, context.store.view(), result))), warnings };
  },

  async ListVms(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const wanted = [...new Set(request.labels)].map((text, i) => parseKeyValue(`labels[${i}]`, text));
    const nodeId = request.node === "" ? null : findNode(view, request.node).id;
    const state = request.state === "" ? null : parseVmState(request.state);
    const all = request.ids.length === 0 ? [...view.vms.values()] : [...new Set(request.ids)].flatMap((id) => view.vms.get(id) ?? []);
    let rows = all.filter((vm) => vm.state !== "deleted");
    if (nodeId !== null) rows = rows.filter((vm) => vm.claim?.nodeId === nodeId);
    if (request.vdc !== "") rows = rows.filter((vm) => getVdcName(vm.definition) === request.vdc);
    if (state !== null) rows = rows.filter((vm) => formatVmState(vm.state) === state);
    if (wanted.length > 0) rows = rows.filter((vm) => wanted.every(([key, value]) => vm.definition.labels[key] === value));
    const page = paginate(rows, (vm) => vm.number, request);
    const toMessage = (vm: Vm) => (request.brief === true ? toBriefVm(view, vm) : toVm(view, vm, context.identity));
    const { messages, nextPageToken } = await buildPage(context, page, toMessage);
    const sized = request.withSpace === true ? await addUsedBytes(context, view, messages, listVmVolumes) : messages;
    const position = { isLaterPage: request.pageToken !== "", hasNextPage: nextPageToken !== "" };
    const vms = request.withHa === true ? await addHaVerdicts(context, view, sized, position) : sized;
    return { vms, nextPageToken, read: info };
  },

  GetVm: serveRead(async (view, request, context) => {
    const vm = findVm(view, request.vm);
    // Tenants share the queue of migrations, and only the position in it is reported.
    const waitingFor = describeVmWait(vm.state === "migrating" ? unfiltered(view) : view, vm, context.nowMs());
    const messages = [{ ...expandUserData(view, toVm(view, vm, context.identity)), waitingFor }];
    const sized = request.withSpace === true ? await addUsedBytes(context, view, messages, listVmVolumes) : messages;
    return { vm: (request.withHa === true ? await addHaVerdicts(context, view, sized) : sized)[0]! };
  }),

  GetVmHistory: serveRead((view, request) => {
    const isThere = view.vmIdByName.has(request.vm) || view.vms.has(request.vm);
    const deletion = isThere ? undefined : findDeletion(view, request.vm);
    if (deletion !== undefined) return { vmId: deletion.object.id, deleted: true, history: toHistory(view, deletion.vmHistory) };
    const vm = findVm(view, request.vm);
    return { vmId: vm.id, deleted: false, history: toHistory(view, vm.history) };
  }),

  SetVm: changeVm,
  StartVm: (request, context) => actOnVm(context, request, (vm, view) => planStart(view, vm, "start", request)),
  ResumeVm: (request, context) => actOnVm(context, request, (vm, view) => planStart(view, vm, chooseResumeAction(vm), request)),
  MigrateVm: (request, context) => actOnVm(context, request, (vm, view) => planMigration(context, request, vm, view)),

  async AbortMigration({ vm: name, requestId }, context) {
    await proposeOnce(context, requestId, (view) => {
      const { id, diskMove } = findVm(view, name);
      // A cold migration is only a task.
      const task = view.tasks.get(diskMove?.taskId ?? "");
      if (task?.action === "cold-migrate") return { type: "task.cancel", taskId: task.id };
      return { type: "vm.abort-migration", vmId: id, why: `by ${actorName(context.identity)}` };
    });
    const view = context.store.view();
    return { vm: toVm(view, findVm(view, name), context.identity) };
  },

  DeleteVm(request, context) {
    const { revision, now, keepVolumes } = request;
    const disks = keepVolumes ? { keepVolumes } : now ? {} : { keepDisks: true };
    return actOnVm(context, request, (vm) => ({ ...desire(vm, "delete"), ...(revision !== 0 && { revision }), ...disks }), "destroy");
  },

  ...trashMethods,
  ...adoptMethods,
  ...serveActions(VM_ACTIONS, actOnVm),
  ProtectVm: (request, context) => actOnVm(context, request, ({ id }) => ({ type: "vm.protect", vmId: id, protected: request.protected })),
  FailOverVm: (request, context) =>
    actOnVm(context, request, ({ id }) => ({ type: "vm.fail-over", vmId: id, acceptLoss: request.acceptLoss })),

  async ReplaceDisks(request, context) {
    if (request.disks.length === 0)
      throw invalid("disks", "expected at least one disk", "use a disk name from `roost vm show`, such as vda");
    return await actOnVm(context, request, ({ id }) => ({ type: "vm.replace-disks", vmId: id, targets: request.disks }));
  },

  async MoveDisks(request, context) {
    const { pool, disks } = request;
    if (pool === "") throw invalid("pool", "expected the pool to move the disks to", "list pools with `roost pool list`");
    return await actOnVm(context, request, async (vm) => {
      const detached = (await findDetachedDisks(context, vm)).map(({ target }) => target);
      return { type: "vm.move-disks", vmId: vm.id, pool, ...(disks.length > 0 && { disks }), ...(detached.length > 0 && { detached }) };
    });
  },

  async *WatchVm(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { id } = findVm(view, request.vm);
    context.log.debug("watch started", { vm: id, actor: actorName(context.identity) });
    let last: Vm | null = null;
    for await (const now of watchChanges(context.store, [id], context.signal)) {
      const vm = now.vms.get(id);
      if (vm === undefined || vm.state === "deleted") {
        yield { vm: last === null ? null : toVm(now, asDeleted(vm ?? last), context.identity), deleted: true };
        return;
      }
      if (vm === last) continue;
      last = vm;
      yield { vm: toVm(now, vm, context.identity), deleted: false };
    }
  },
};
