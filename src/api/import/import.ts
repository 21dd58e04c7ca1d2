/** Imports VMs from other hypervisors (docs/design/import.md). */
import { precondition } from "../../base/errors.ts";
import { isExpected } from "../../base/failures.ts";
import { withDefaults } from "../../base/rpc/rpc.ts";
import { formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import type { ImportVmRequest__Output, ImportVmResponse } from "../../gen/roost/v1/import.ts";
import type { CreateVmRequest__Output } from "../../gen/roost/v1/vm.ts";
import type { VmImportPlan } from "../../model/import/request.ts";
import { networkBridgeName } from "../../model/network/network.ts";
import { canUseNetwork } from "../../model/network/tenancy.ts";
import { requirePreferredPool } from "../../model/pool/pool.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC, type Vm } from "../../model/vm/vm.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, readState } from "../context.ts";
import { checkConsent } from "../data-loss.ts";
import { dryRun } from "../dry-run.ts";
import { checkMacs, type VmCandidate, warnUnknownBridges } from "../vm/admission.ts";
import { chooseImportTarget } from "../image/image.ts";
import { validateAll } from "../vm/candidates.ts";
import type { ImportCandidate } from "./candidate.ts";
import { findMovingVm, listVsphereCandidates } from "./vsphere.ts";

type Place = { pool: string; nodeId: string };

async function listCandidates(
  context: CallContext,
  view: View,
  request: ImportVmRequest__Output,
  place: Place,
  moving: Vm | null,
): Promise<ImportCandidate[]> {
  if (moving !== null) return await listVsphereCandidates(context, view, request, moving);
  if (request.inPlace) return [await (await import("./in-place.ts")).planInPlace(context, view, request, place)];
  if (request.source !== "") return await listVsphereCandidates(context, view, request, null);
  return await (await import("./files.ts")).listFileCandidates(context, view, request, place);
}

/** Validates the definitions like those of `vm create`. A disk has no size only if it has a blocker, or its file has not been read. */
function admit(
  context: CallContext,
  view: View,
  plans: readonly VmImportPlan[],
  moving: Vm | null,
): { vms: VmCandidate[]; warnings: string[] } {
  const definitions = plans.map(({ definition }) => ({
    ...definition,
    disks: definition.disks?.map((disk) => ({ sizeBytes: 512, ...disk })),
  }));
  const others = moving === null ? view : { ...view, vmIdByName: new Map<string, string>() };
  // A dry run also reports names that are taken.
  const vms = validateAll(withDefaults<CreateVmRequest__Output>("CreateVmRequest", { definitions }), others, null, {
    ...context,
    isDryRun: true,
  });
  return {
    vms,
    warnings: [...checkMacs(view, vms, "pass `--new-identity` to import a copy next to that VM"), ...warnUnknownBridges(view, vms)],
  };
}

/** Not a blocker, because only the copy shows how much of a disk is in use. */
function warnAboutSpace(view: View, plans: readonly VmImportPlan[], { pool, nodeId }: Place): string[] {
  const bytes = plans.flatMap(({ disks }) => disks).reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  const freeBytes = view.nodes.get(nodeId)?.info?.pools.find(({ poolId }) => poolId === view.poolIdByName.get(pool))?.freeBytes;
  if (!freeBytes || bytes <= freeBytes) return [];
  return [`the disks may not fit: their sizes add up to ${formatBytes(bytes)}, and pool ${pool} has only ${formatBytes(freeBytes)} free`];
}

/** By the time that the copy runs out of space, an original in vSphere has been shut down. */
function listShutdownLosses(candidates: readonly ImportCandidate[], spaceWarnings: readonly string[]): Loss[] {
  const running = candidates.flatMap(({ source, vm }) => (source.kind === "vsphere" && source.shutsDown ? vm.name : []));
  if (running.length === 0) return [];
  return spaceWarnings.map((warning) => ({
    id: `${running.join()}/shutdown`,
    kind: "outage",
    action: `shut down ${formatList(running, 8)} in vSphere, although ${warning}`,
    rescue: "free space in the pool, or choose another one with `--pool`",
  }));
}

function isUnblocked({ blockers }: VmImportPlan): boolean {
  return blockers.length === 0;
}

async function importVms(request: ImportVmRequest__Output, context: CallContext): Promise<ImportVmResponse> {
  const { networks, newIdentity, requestId } = request;
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const first = findCachedResult(context, view, requestId);
  if (first !== null) {
    const plans = first.ids?.map((id) => ({ definition: { name: view.vms.get(id)?.definition.name ?? "" } }));
    return { plans: plans ?? [], taskIds: first.taskIds ?? [] };
  }
  const moving = request.moveHome ? findMovingVm(view, request) : null;
  const { name, vdc = "" } = moving?.definition ?? request;
  const { planVms, toBlocker } = await import("../../model/import/request.ts");
  // A path or a disk without a node must not be looked up on another node, where it is another one.
  const node = request.node || (request.inPlace || request.files[0]?.source.startsWith("/") === true ? context.nodeId : "");
  const place = chooseImportTarget(view, { pool: request.pool || requirePreferredPool(view, vdc), node }, context.nodeId);
  const candidates = await listCandidates(context, view, request, place, moving);
  const bridges = [...view.nodes.values()].flatMap(({ state, info }) => (state === "removed" ? [] : (info?.bridges ?? [])));
  const managed = new Set([...view.networks.values()].map(networkBridgeName));
  const available = {
    networks: [...view.networks.values()].filter((one) => canUseNetwork(one, vdc || DEFAULT_VDC)).map((one) => one.name),
    bridges: [...new Set(bridges)].filter((bridge) => !managed.has(bridge)),
    vlanBridges: [...view.nodes.values()].flatMap(({ state, info }) => (state === "removed" ? [] : (info?.vlanBridges ?? []))),
  };
  const plans = planVms(candidates, { name, vdc, networks, newIdentity, pool: place.pool, available });
  const spaceWarnings = request.inPlace ? [] : warnAboutSpace(view, plans, place);
  const start = async (to: CallContext, chosen: VmImportPlan[]): Promise<ImportVmResponse> => {
    const { vms: admitted, warnings } = admit(to, view, chosen, moving);
    const vms = admitted.map(({ id, definition }, i) => {
      const { source, label, vm } = candidates[plans.indexOf(chosen[i]!)]!;
      const addresses = vm.disks.map(({ address, file }) => (file === null ? null : address));
      return { id: moving?.id ?? id, definition, source, label, addresses };
    });
    const { taskIds = [] } = await propose(to, { type: "vm.import", vms, nodeId: place.nodeId, start: request.start }, requestId);
    return { plans, taskIds, warnings: [...warnings, ...spaceWarnings] };
  };
  if (request.validateOnly) {
    const warnings: string[] = [];
    for (const plan of plans.filter(isUnblocked))
      try {
        warnings.push(...admit(context, view, [plan], moving).warnings);
      } catch (thrown) {
        plan.blockers.push(toBlocker(thrown, "Definition"));
      }
    // The applier has checks of its own, such as quotas and whether the node can reach the pool. It accepts all VMs or none.
    const admitted = plans.filter(isUnblocked);
    try {
      if (admitted.length > 0) await dryRun(context, "ImportVm", (_, scratch) => start(scratch, admitted), request);
    } catch (thrown) {
      if (isExpected(thrown, ["timeout", "unavailable"])) throw thrown;
      for (const { blockers } of admitted) blockers.push(toBlocker(thrown, "Import"));
    }
    return { plans, warnings: [...warnings, ...spaceWarnings] };
  }
  for (const { originalName, blockers } of plans) {
    const reasons = blockers.map(({ subject, detail }) => `${subject}: ${detail}`);
    if (reasons.length > 0)
      throw precondition("import-blocked", `cannot import ${originalName || "the VM"}: ${reasons.join(" ")}`, "nothing was created");
  }
  const shutdowns = listShutdownLosses(candidates, spaceWarnings);
  if (shutdowns.length > 0) checkConsent(context, shutdowns);
  return await start(context, plans);
}

export const importService: ApiHandlers<"ImportService"> = {
  ImportVm: importVms,
};
