/** Tells every caller what their change costs the protection of VMs, without any method having to ask. */
import type { Steps } from "../../base/async/steps.ts";
import { runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import { formatProtectionLoss, type ProtectionLoss } from "../../base/rpc/protection-losses.ts";
import { type Requester, Simulation } from "../../controllers/placement/what-if.ts";
import { diffProtection } from "../../controllers/protection/losses.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { previewChanges } from "../../state/apply.ts";
import type { Command } from "../../state/commands.ts";
import { freezeState } from "../../state/freeze.ts";
import { asState, type State } from "../../state/state.ts";
import type { TableName } from "../../state/tables.ts";
import type { Identity } from "../auth/authenticate.ts";
import { unfiltered, visibleVdcs } from "../auth/vdc-scope.ts";
import type { CallContext } from "../context.ts";
import { asRoostError } from "../../base/errors.ts";
import type { RowChange } from "../../state/state.ts";
import { OverlayMap } from "../../base/overlay-map.ts";
import { scopeChange } from "../../controllers/placement/change-scope.ts";
import { borrowScratchState } from "../../state/scratch.ts";

/** No VM's protection depends on these. */
const UNRELATED_TABLES: ReadonlySet<string> = new Set<TableName>(["users", "bench"]);
/** A bulk action's own commands only keep its task. Each of its VMs has a command of its own. */
const UNRELATED_COMMANDS: ReadonlySet<string> = new Set<Command["type"]>(["bench.put", "bulk.begin", "bulk.add"]);

/**
 * Commands on one VM come in thousands, and simulating each takes time in proportion to the whole cluster. Beyond this many VMs, only the VM's own
 * rows are compared, so the capacity that it takes from others is left to its dry run and to `roost doctor`.
 */
const MAX_SIMULATED_VMS = 250;
const BULK_COMMAND = /^(vm|volume|snapshot|task)\./;

export function isVmSeenBy(identity: Identity): (vm: Vm) => boolean {
  const vdcs = visibleVdcs(identity);
  return ({ definition }) => vdcs?.has(getVdcName(definition)) ?? true;
}

/**
 * Call it just before the command is proposed, and the function that it returns once the command has succeeded. The live state would also show
 * what other commands have done meanwhile, so this repeats the command on a copy, exactly as its dry run does.
 */
export function prepareLossReport(context: CallContext, command: Command, requester: Requester): () => Promise<void> {
  const { protectionLosses, identity } = context;
  if (protectionLosses === undefined || context.isDryRun || identity.kind !== "user" || UNRELATED_COMMANDS.has(command.type))
    return async () => {};
  const steps = planComparison(asState(unfiltered(context.store.view())), command, { ...requester, origin: context.nodeId }, identity);
  return async () => {
    try {
      protectionLosses.push(...(await runSlicedIfSlow(context, steps)));
    } catch (error) {
      // The change has been made, so the call must not fail.
      if (!context.signal.aborted)
        context.log.warn("cannot tell what protection a change has cost", { reason: asRoostError(error).message });
    }
  };
}

/** Reads `state` before it returns, and not during the steps. */
function planComparison(
  state: State,
  command: Command,
  requester: Requester & { origin: string },
  identity: Identity,
): Steps<ProtectionLoss[]> {
  const isLarge = state.vms.size > MAX_SIMULATED_VMS && BULK_COMMAND.test(command.type);
  // Without schedules, the first VMs and those that are not compared with others have nothing to lose.
  const hasSchedules = state.schedules.size + state.backupSchedules.size > 0;
  if (!hasSchedules && (state.vms.size === 0 || (isLarge && command.type === "vm.create"))) return findNothing();
  const changes = previewChanges(state, { ...requester, command, requestId: "", term: state.term });
  if (changes.every(({ table }) => UNRELATED_TABLES.has(table))) return findNothing();
  const isPartial = isLarge && !(hasSchedules && changes.some((change) => changesVmUnderQuota(state, change)));
  if (isPartial) return diffProtection({ ...narrowToChanges(state, changes), isPartial }, isVmSeenBy(identity));
  const before = freezeState(state);
  return (function* () {
    using scratch = borrowScratchState(before);
    const simulation = new Simulation(scratch.state);
    simulation.execute(command, requester);
    yield* simulation.schedule();
    return yield* diffProtection(scopeChange({ before, after: scratch.state, isPartial }, simulation.written), isVmSeenBy(identity));
  })();
}

/** Whether the schedules of a vdc fit its quota depends on all of its VMs. */
function changesVmUnderQuota(state: State, { table, key, row }: RowChange): boolean {
  if (table !== "vms" || row === null) return false;
  const { definition } = row as Vm;
  const quota = state.vdcs.get(getVdcName(definition))?.quota;
  return definition !== state.vms.get(key)?.definition && (quota?.diskBytes ?? quota?.backupBytes) !== undefined;
}

function* findNothing(): Steps<ProtectionLoss[]> {
  yield;
  return [];
}

function narrowToChanges(state: State, changes: readonly RowChange[]): { before: View; after: View } {
  const changed = new Map(changes.flatMap(({ table, key, row }) => (table === "vms" && row !== null ? [[key, row] as const] : [])));
  const earlier = new Map([...changed.keys()].flatMap((id) => (state.vms.has(id) ? [[id, state.vms.get(id)!] as const] : [])));
  const written = <Row>(rows: ReadonlyMap<string, Row>, name: TableName): ReadonlyMap<string, Row> => {
    const own = changes.flatMap(({ table, key, row }) => (table === name ? [[key, row as Row | null] as const] : []));
    return own.length === 0 ? rows : new OverlayMap(rows, own);
  };
  const view: View = state;
  const firewalls = new Map(state.firewalls);
  return {
    before: { ...view, vms: earlier, firewalls, backupSchedules: new Map(state.backupSchedules) },
    // A rename also changes the firewalls that name the VM, and a disk move or a restore has new volumes and a task.
    after: {
      ...view,
      vms: changed,
      firewalls: written(firewalls, "firewalls"),
      volumes: written(state.volumes, "volumes"),
      tasks: written(state.tasks, "tasks"),
    },
  };
}

type Method = (request: unknown, context: CallContext) => unknown;

/** Adds the losses to the `warnings` of the responses that have such a field, for the clients that read nothing else. */
export function withLossWarnings<T extends object>(methods: T): T {
  const wrap =
    (method: Method): Method =>
    (request, context) => {
      const result = method(request, context);
      return result instanceof Promise ? result.then((response: object) => addLossWarnings(response, context.protectionLosses)) : result;
    };
  return Object.fromEntries(Object.entries(methods as Record<string, Method>).map(([name, method]) => [name, wrap(method)])) as T;
}

/** A response without such a field is serialized without it. */
export function addLossWarnings<T>(response: T, losses: readonly ProtectionLoss[] = []): T {
  if (losses.length === 0) return response;
  const { warnings = [] } = response as { warnings?: string[] };
  return { ...response, warnings: [...warnings, ...losses.map((loss) => formatProtectionLoss(loss))] };
}
