/** What the API does for sources besides the standard methods. */
import { denied, invalid, precondition, RoostError } from "../../base/errors.ts";
import { decryptSource } from "../../cluster/secrets/resource-secrets.ts";
import type { ImportVmRequest__Output } from "../../gen/roost/v1/import.ts";
import type { ResourceKind } from "../../model/resource.ts";
import { listImports, SOURCE, type Source, type SourceSpec } from "../../model/resources/source.ts";
import { isDispatched } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import { auditOutcome } from "../auth/audit-notes.ts";
import { type ApiHandlers, type CallContext, type Hooks, readState, timeLeftMs } from "../context.ts";
import { findResource, type Purpose } from "../lookup.ts";
import type { ImportCandidate } from "./candidate.ts";

type Connection = Awaited<ReturnType<Hooks["openSource"]>>;

export const sourceService: ApiHandlers<"SourceService"> = {
  async InspectSource({ name }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    return await useSource(context, decryptSource(context.vault, view, findSource(view, name)), (source) => source.readInventory());
  },

  async SetSourcePower({ name, vm, power }, context) {
    if (power !== "on" && power !== "shutdown" && power !== "off") throw invalid("power", "expected on, shutdown or off");
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const row = findSource(view, name, "destroy");
    const done = useSource(context, decryptSource(context.vault, view, row), async (source) => {
      await (context.isDryRun ? source.describeVms([vm]) : source.setPower(vm, power));
    });
    await auditOutcome(context, { action: "SetSourcePower", subject: `${row.name}/${vm} (${power})` }, done);
    return {};
  },

  async GetSourceSecrets({ sourceId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const source = view.sources.get(sourceId);
    const node = context.identity.kind === "node" ? view.nodes.get(context.identity.nodeId) : undefined;
    const jobs = listImports(view, sourceId).flatMap((task) => task.jobs);
    const isImporting = node !== undefined && node.state !== "removed" && jobs.some((job) => isDispatched(job) && job.nodeId === node.id);
    if (source === undefined || !isImporting)
      throw denied("node-not-assigned", "only nodes that are importing a VM from a source can read its password");
    return { secrets: { password: decryptSource(context.vault, view, source).password } };
  },
};

export function findSource(view: View, name: string, purpose: Purpose = "use"): Source {
  return findResource(SOURCE as unknown as ResourceKind, [...view.sources.values()], name, purpose) as Source;
}

/** @param source its password must be decrypted */
export async function useSource<T>(context: CallContext, source: SourceSpec, use: (connection: Connection) => Promise<T>): Promise<T> {
  const afterMs = timeLeftMs(context);
  const limit = AbortSignal.timeout(Math.floor(afterMs));
  try {
    await using connection = await context.hooks.openSource(source, AbortSignal.any([context.signal, limit]));
    return await use(connection);
  } catch (error) {
    if (limit.aborted) throw new RoostError({ kind: "timeout", what: `the request to ${source.address}`, afterMs }, "increase `--timeout`");
    // As `unavailable` it would seem to be about this node, and as `denied` about the caller.
    const isMisleading = error instanceof RoostError && ["unavailable", "denied"].includes(error.fault.kind);
    throw isMisleading ? precondition("import-source-failed", error.message, error.hint) : error;
  }
}

/** Logs in before the source is saved. */
export async function checkSource(spec: Source, before: Source | undefined, view: View, context: CallContext): Promise<string[]> {
  // A password that was carried over from the row is still encrypted.
  return await useSource(context, spec.password === before?.password ? decryptSource(context.vault, view, spec) : spec, async () => []);
}

export async function listSourceCandidates(context: CallContext, view: View, request: ImportVmRequest__Output): Promise<ImportCandidate[]> {
  const { source: name, vms } = request;
  if (request.files.length > 0) throw invalid("files", "cannot be used with a source");
  if (vms.length === 0) throw invalid("vms", "expected at least one VM", `list them with \`roost source discover ${name}\``);
  const row = findSource(view, name, "destroy");
  const described = await useSource(context, decryptSource(context.vault, view, row), (source) => source.describeVms(vms));
  return described.map(({ id, uuid, vm, isRunning, blockers }) => ({
    vm,
    blockers,
    changed: isRunning ? [{ subject: "Power", detail: "The original is shut down before the copy, and stays off." }] : [],
    label: `${row.name}/${vm.name}`,
    source: { kind: "vsphere", sourceId: row.id, vmId: id, uuid, shutsDown: isRunning },
  }));
}
