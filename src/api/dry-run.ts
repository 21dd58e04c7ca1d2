/**
 * Dry runs (docs/design/api.md). A method runs with all its checks, but its proposals are applied to a copy of the state, and it stops at
 * its first other side effect. So methods need no dry-run code of their own.
 */
import { invalid, precondition, RoostError } from "../base/errors.ts";
import { isReadMethod } from "../base/rpc/method-rules.ts";
import { withPartLimit } from "../base/rpc/message-complexity.ts";
import { serviceDefinition, type ServiceName } from "../base/rpc/rpc.ts";
import type { RpcClient } from "../base/rpc/client.ts";
import type { Vault } from "../cluster/secrets/vault.ts";
import type { Store } from "../cluster/store.ts";
import type { DryRunResult } from "../base/rpc/dry-run-result.ts";
import { diffVmEffects } from "../controllers/placement/change-effects.ts";
import { scopeChange } from "../controllers/placement/change-scope.ts";
import { Simulation, type SimulationResult } from "../controllers/placement/what-if.ts";
import { type State, asState } from "../state/state.ts";
import { authorize } from "./auth/authorize.ts";
import { requireRequestReferences } from "./auth/request-references.ts";
import type { ApiHandlers, CallContext } from "./context.ts";
import { supportsDryRun } from "./methods.ts";
import { isEventVisible, scopeStore, unfiltered } from "./auth/vdc-scope.ts";
import { estimateCost } from "../model/pricing/estimate.ts";
import { formatText } from "../model/messages/format.ts";
import type { Values } from "../model/resource-fields.ts";
import { summarizeDryRun } from "./dry-run-summaries.ts";
import { requireAcceptable } from "./requests.ts";
import type { Steps } from "../base/async/steps.ts";
import { pauseIfSlow, runSliced } from "../base/async/time-slicing.ts";
import type { Subsystems } from "./subsystems.ts";
import { authorizeProposal } from "../state/authorization.ts";
import { nodeRequestId } from "../state/requests/request-id.ts";
import { borrowScratchState } from "../state/scratch.ts";
import { diffProtection } from "../controllers/protection/losses.ts";
import { addLossWarnings, isVmSeenBy } from "./protection/losses.ts";

type Method = (request: unknown, context: CallContext) => unknown;
type Skip = (step: string) => never;

/** `vms.inspect`, `fencing.power`: the functions that `guard` can meet. */
type EffectPath = keyof Vault | { [Name in keyof Subsystems]: `${Name}.${keyof NonNullable<Subsystems[Name]> & string}` }[keyof Subsystems];

/** The only functions of `subsystems` and `vault` that a dry run may call. They change nothing, and create no credentials. */
const ALLOWED: ReadonlySet<string> = new Set<EffectPath>([
  "backupStores.probe",
  "backupStores.readManifest",
  "external.findPublished",
  "external.openCloud",
  // Reads the metadata of a fence agent, without contacting the device.
  "fencing.validate",
  "host.checkPoolPath",
  "host.checkPort",
  "host.discover",
  "host.inspectStorage",
  "imports.describe",
  "imports.inspect",
  "imports.permit",
  "space.read",
  "upgrades.plan",
  "usage.node",
  "usage.since",
  "usage.vms",
  "vms.checkDisks",
  "vms.describeUnmanaged",
  "vms.inspect",
  "canRead",
  "requireKey",
  "open",
  "openDevice",
]);

/** How skipped calls are reported. */
const STEPS: Readonly<Record<string, string>> = {
  ca: "sign a certificate",
  "daemon.readdress": "change the node's address",
  "daemon.stop": "stop the agent",
  "external.sendAlert": "send a notification",
  "fencing.power": "query the fence devices",
  "guests.get": "send the request to the guest agent",
  "upgrades.receive": "upload the binary",
  "volumes.upload": "upload the file",
  "volumes.dropUpload": "delete the upload",
} satisfies Partial<Record<EffectPath, string>>;

/**
 * @param name the method's name, for permission errors
 * @throws RoostError what the method would throw
 */
export async function dryRun<Request, T>(
  context: CallContext,
  name: string,
  method: (request: Request, context: CallContext) => T,
  request: Request,
): Promise<DryRunResult<Awaited<T>>> {
  const result: DryRunResult<Awaited<T>> = {
    response: null,
    summary: "",
    effects: [],
    losses: [],
    protectionLosses: [],
    events: [],
    skipped: [],
  };
  /** For each proposal, whether it changed anything. */
  const proposals: boolean[] = [];
  const skip: Skip = (step) => {
    if (!result.skipped.includes(step)) result.skipped.push(step);
    throw precondition("dry-run-stopped", `a dry run does not ${step}`);
  };
  const { dialer } = context;
  using scratch = createScratchStore(context, result, proposals, skip);
  const store = scopeStore(scratch, context.identity, name);
  try {
    const response = await method(request, {
      ...context,
      isDryRun: true,
      // They are known only when the method has ended.
      protectionLosses: [],
      onLosses: (losses) =>
        void result.losses.push(
          ...losses.map(({ action, kind }) => ({ action, permanent: !["recoverable", "expiry", "outage"].includes(kind) })),
        ),
      store,
      dialer: { ...dialer, connect: (nodeId, apiAddress) => readOnlyClient(dialer.connect(nodeId, apiAddress), skip) },
      subsystems: guard(context.subsystems, skip),
      vault: guard(context.vault, skip),
      localAudit: { add: () => {}, read: () => context.localAudit.read() },
    });
    // A method may catch the error and report it in its response.
    if (result.skipped.length === 0) result.response = response;
  } catch (error) {
    if (result.skipped.length === 0) throw error;
  }
  if (proposals.length > 0) await runSliced(context, scratch.compare());
  // It is serialized only if the method's response has such a field.
  if (result.response !== null && result.cost !== undefined) result.response = { ...result.response, cost: result.cost };
  // A method that proposes nothing acts outside the state, unless it is an update that repeats the current values.
  const isUnchanged = proposals.length > 0 ? !proposals.includes(true) : name.startsWith("Set");
  if (isUnchanged && result.skipped.length === 0) return result;
  const views = { before: context.store.view(), after: store.view() };
  const summary = await pauseIfSlow(() => summarizeDryRun(name, request as Values, result.response as Values | null, views));
  return { ...result, summary };
}

interface ScratchStore extends Store, Disposable {
  /** Records in the result what all proposals together have done to VMs. */
  compare(): Steps<void>;
}

/** A store that applies proposals to one copy of the state, and records in `result` what the caller may see of them. */
function createScratchStore(context: CallContext, result: DryRunResult, proposals: boolean[], skip: Skip): ScratchStore {
  const { store, identity, nowMs } = context;
  const copies = new DisposableStack();
  let run: { before: State; simulation: Simulation } | undefined;
  let isScheduled = true;
  const read = async (limits: { timeoutMs: number }): Promise<State> =>
    run?.simulation.state ?? asState(unfiltered(await store.read(limits)));
  // The live state changes during the pauses, so the state before is a copy too.
  const begin = (present: State): NonNullable<typeof run> => ({
    before: copies.use(borrowScratchState(present)).state,
    simulation: new Simulation(copies.use(borrowScratchState(present)).state),
  });
  // A method that has failed may leave proposals behind, which must not reach a copy that is lent to another call.
  function* whileOpen<T>(steps: Steps<T>): Steps<T> {
    for (;;) {
      if (copies.disposed) throw precondition("dry-run-stopped", "the dry run has ended");
      const step = steps.next();
      if (step.done === true) return step.value;
      yield;
    }
  }
  return {
    [Symbol.dispose]: () => copies.dispose(),
    view: () => run?.simulation.state ?? asState(unfiltered(store.view())),
    read,
    async propose(command, { actor, acceptedLosses = [], timeoutMs = 0 }) {
      // A linearizable read, because the real change would also fail without a quorum.
      const present = await read({ timeoutMs });
      const envelope = { origin: context.nodeId, actor, requestId: nodeRequestId(present.index, ""), atMs: nowMs(), term: 0, command };
      const refusal = authorizeProposal(present, envelope);
      if (refusal !== null) throw refusal;
      function* simulate(): Steps<SimulationResult> {
        run ??= begin(present);
        yield;
        const done = run.simulation.execute(command, { actor, atMs: nowMs(), acceptedLosses });
        yield;
        // The response to one change names its VMs' nodes, as does that of any create. The leader plans a series of changes in batches too.
        isScheduled = proposals.length === 0 || command.type === "vm.create";
        if (isScheduled) yield* run.simulation.schedule();
        return done;
      }
      // Each call holds two copies of the state, so a user's calls wait for each other before they make any.
      const done = await runSliced(context, whileOpen(simulate()));
      const events = done.events.filter((event) => isEventVisible(identity, run!.before, event));
      result.events.push(...events.map(({ kind, subjectName, message }) => ({ kind, subjectName, message: formatText(message) })));
      proposals.push(done.hasChanges);
      return done.result;
    },
    *compare() {
      if (run === undefined) return;
      const { before, simulation } = run;
      if (!isScheduled) yield* simulation.schedule();
      const isSeen = isVmSeenBy(identity);
      const change = scopeChange({ before, after: simulation.state, isPartial: false }, simulation.written);
      const lost = yield* diffProtection(change, isSeen);
      result.effects.push(...(yield* diffVmEffects(change, isSeen)), ...lost.map(({ vms, action }) => ({ vms, action })));
      result.protectionLosses.push(...lost);
      const cost = estimateCost(before, change.after, change.vmIds);
      if (cost !== null) result.cost = cost;
    },
    // No node follows the copy, so the wait would never end.
    subscribe: () => skip("wait for the nodes"),
    eventsSince: (revision, limit) => store.eventsSince(revision, limit),
    leadership: () => store.leadership(),
  };
}

/** Replaces every function in `target`, at any depth, that is not in ALLOWED. */
function guard<T extends object>(target: T, skip: Skip, prefix = ""): T {
  return new Proxy({} as T, {
    get(_empty, key) {
      const value: unknown = Reflect.get(target, key);
      const path = prefix + String(key);
      if (typeof value === "function") return ALLOWED.has(path) ? value.bind(target) : () => skip(STEPS[path] ?? `call ${path}`);
      return typeof value === "object" && value !== null ? guard(value, skip, `${path}.`) : value;
    },
  });
}

function readOnlyClient(client: RpcClient, skip: Skip): RpcClient {
  const refuse = (_service: string, method: string): never => skip(`call ${method} on another node`);
  return {
    call: async (service, method, request, limits) =>
      isReadMethod(method) ? await client.call(service, method, request, limits) : refuse(service, method),
    watch: refuse,
    connect: refuse,
    close: () => client.close(),
    [Symbol.dispose]: () => client.close(),
  };
}

/** Wraps a service so that a request with `dry_run` set runs as a dry run, and returns the method's usual response. */
export function withDryRunField<T extends object>(methods: T): T {
  const wrap =
    (name: string, method: Method): Method =>
    (request, context) =>
      (request as { dryRun?: boolean }).dryRun === true
        ? dryRun(context, name, method, request).then((result) => {
            context.protectionLosses?.push(...result.protectionLosses);
            return addLossWarnings(requireResponse(result), result.protectionLosses);
          })
        : method(request, context);
  return Object.fromEntries(Object.entries(methods as Record<string, Method>).map(([name, method]) => [name, wrap(name, method)])) as T;
}

/** An empty response would read as "nothing changes", and a client could skip its confirmation. */
function requireResponse({ response, skipped }: DryRunResult<unknown>): unknown {
  if (response === null)
    throw precondition("dry-run-impossible", `this request cannot be checked, because a dry run does not ${skipped.join(" or ")}`);
  return response;
}

export function createDryRunService(findService: (name: ServiceName) => object): ApiHandlers<"DryRunService"> {
  return {
    async DryRun({ method: path, request: bytes }, context) {
      const [, service, name = ""] = /(\w+)\/(\w+)$/.exec(path) ?? [];
      const codec = supportsDryRun(path) ? serviceDefinition(`roost.v1.${service as ServiceName}`)[name] : undefined;
      if (codec === undefined || codec.requestStream || codec.responseStream)
        throw invalid("method", `${name} does not support dry runs`, "read-only, streaming and login methods do not support dry runs");
      authorize(context.identity, path, asState(context.store.view()));
      const request = decodeRequest(withPartLimit<unknown>(codec.requestDeserialize), bytes);
      requireAcceptable(name, request);
      requireRequestReferences(context.identity, context.store.view(), path, request);
      const method = (findService(service as ServiceName) as Record<string, Method>)[name]!;
      const { response, ...result } = await dryRun(context, name, method, request);
      return response === null
        ? result
        : { ...result, response: codec.responseSerialize(addLossWarnings(response, result.protectionLosses)) };
    },
  };
}

function decodeRequest(decode: (bytes: Buffer) => unknown, bytes: Uint8Array): unknown {
  try {
    return decode(Buffer.from(bytes));
  } catch (error) {
    throw error instanceof RoostError ? error : invalid("request", "expected a serialized request message for this method");
  }
}
