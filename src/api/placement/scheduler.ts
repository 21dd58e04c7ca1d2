/** Explains placements and runs what-if scenarios. Apart from rebalancing, it is read-only, and uses only the serving node's state. */
import { invalid, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { validateDefinition } from "../../model/vm/validate.ts";
import { findDefaultNetwork } from "../../model/network/tenancy.ts";
import { withBridges } from "../../model/network/network.ts";
import { imageSources } from "../../model/image/image.ts";
import { findPoolByName, preferredPool } from "../../model/pool/pool.ts";
import { explainVm } from "../../controllers/placement/explain.ts";
import { exportPlanFile } from "../../controllers/placement/export-planfile.ts";
import { replay } from "../../controllers/placement/replay.ts";
import { parseWhatIf } from "../../controllers/placement/what-if-script.ts";
import { whatIfInSteps } from "../../controllers/placement/what-if.ts";
import { whyNotInSteps } from "../../controllers/placement/why-not.ts";
import { oldestHistoryIndex } from "../../state/history.ts";
import { type ApiHandlers, readState, serveRead } from "../context.ts";
import { toDecision, toReplayedPlan, toVerdict, toWhatIf, toWhyNot } from "../messages/scheduler.ts";
import { findNode, findVm } from "../lookup.ts";
import { runPaced, runPacedOnce } from "../../base/async/time-slicing.ts";
import { parseSettings } from "../../model/parse-settings.ts";
import { explainClouds } from "../../model/cloud/bursting.ts";
import { rebalanceMethods } from "./rebalance.ts";
import { nodeName } from "../../model/node/name.ts";
import { asState } from "../../state/state.ts";
import { withFrozenView } from "../auth/vdc-scope.ts";

export const schedulerService: ApiHandlers<"SchedulerService"> = {
  ExplainVm: serveRead(async (live, request, context) => {
    return await withFrozenView(context, live, async (view) => {
      const vm = findVm(view, request.vm);
      if (request.revision < 0) throw invalid("revision", "expected 0 or a revision number");
      const answer = await runPaced(context, explainVm(asState(view), vm, request.revision === 0 ? null : request.revision));
      const node = request.whyNot === "" || request.whyNot === "all" ? null : findNode(view, request.whyNot).id;
      return {
        vmId: vm.id,
        vm: vm.definition.name,
        state: vm.state,
        node: nodeName(view, vm.claim?.nodeId ?? null),
        decision: toDecision(view, answer),
        verdicts: (answer.regenerated?.verdicts ?? []).map(toVerdict),
        identical: answer.same,
        clouds: explainClouds(view, vm),
        problem: answer.problem ?? "",
        verdictsNow: (answer.now?.verdicts ?? []).map(toVerdict),
        whyNot: request.whyNot === "" ? [] : (await runPaced(context, whyNotInSteps(asState(view), vm.id, node))).map(toWhyNot),
      };
    });
  }),

  ReplayPlans: serveRead(async (view, request, context) => {
    const state = asState(view);
    const { fromRevision: from, toRevision: to } = request;
    if (from < 0 || to < 0) throw invalid("from_revision", "expected 0 or a revision number");
    const settings = parseSettings(request.settings, "settings.");
    const plans = await runPacedOnce(context, () => replay(state, { from, to: to === 0 ? Infinity : to, settings }));
    return { plans: plans.map((one) => toReplayedPlan(view, one)), oldestRevision: oldestHistoryIndex(state) };
  }),

  async WhatIf(request, context) {
    const statements = parseWhatIf(request.script);
    const { view, info } = await readState(context, request.consistency);
    const violations: Violation[] = [];
    const models = request.definitions.flatMap((input, i) => {
      const checked = validateDefinition(input, {
        vmId: context.newId(),
        arch: context.arch,
        network: findDefaultNetwork(view, input.vdc),
        images: imageSources(view, input.vdc),
        pool: preferredPool(view, input.vdc),
        findPool: (name) => findPoolByName(view, name),
      });
      if (checked.ok) return [withBridges(view, checked.definition)];
      violations.push(...checked.violations.map(({ field, message }) => ({ field: `definitions[${i}].${field}`, message })));
      return [];
    });
    throwIfInvalid(violations);
    return { ...toWhatIf(view, await runPaced(context, whatIfInSteps(asState(view), statements, models))), read: info };
  },

  ...rebalanceMethods,

  ExportPlanFile: serveRead(async (view, request, context) => ({
    text: await runPacedOnce(context, () => exportPlanFile(asState(view), { history: request.history })),
  })),
};
