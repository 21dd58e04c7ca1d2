/** Virtual datacenters: their limits, and what they take (VDC-1). */
import { invalid, RoostError, type Violation } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import type { Vdc as VdcMessage, VdcAmounts__Output } from "../../gen/roost/v1/vdc.ts";
import { isName, NAME_RULE } from "../../model/definition.ts";
import { type QuotaChanges, USAGE_KEYS, type Vdc, VDC_LIMITS } from "../../model/vdc.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC } from "../../model/vm.ts";
import { propose, readState } from "../context.ts";
import type { CallContext } from "../context.ts";
import { seenVdcs } from "../vdc-scope.ts";

/** Of requests: it takes the limit away. */
const NO_LIMIT = -1;

function toVdc(view: View, { name, description = "", quota, createdAtMs, revision }: Vdc): VdcMessage {
  return { name, description, quota, used: view.vdcUsage(name), createdAtMs, revision };
}

/** The one called default is there before anybody has given it limits. */
function vdcsOf({ vdcs }: View, { identity }: CallContext): Vdc[] {
  const rows = [...(vdcs?.values() ?? [])];
  const isThere = rows.some(({ name }) => name === DEFAULT_VDC) || seenVdcs(identity)?.has(DEFAULT_VDC) === false;
  const first = isThere ? [] : [{ name: DEFAULT_VDC, quota: {}, createdAtMs: 0, revision: 0 }];
  return [...first, ...rows].toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

function findVdc(view: View, name: string, context: CallContext): VdcMessage {
  const vdc = vdcsOf(view, context).find((row) => row.name === name);
  if (vdc === undefined) throw new RoostError({ kind: "not-found", what: "vdc", name }, "roost vdc list shows them");
  return toVdc(view, vdc);
}

function checked(description: string, amounts: VdcAmounts__Output | null): QuotaChanges {
  const violations: Violation[] = [];
  if (description.length > VDC_LIMITS.descriptionLength)
    violations.push({ field: "description", message: `expected at most ${VDC_LIMITS.descriptionLength} characters` });
  const quota: QuotaChanges = {};
  for (const key of USAGE_KEYS) {
    const value = amounts?.[key];
    if (value === undefined) continue;
    if (!Number.isSafeInteger(value) || value < NO_LIMIT)
      violations.push({ field: `quota.${key}`, message: `expected a number from 0 on, not ${value}` });
    quota[key] = value === NO_LIMIT ? null : value;
  }
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
  return quota;
}

export const vdcService: ServiceMethods<"VdcService", CallContext> = {
  async CreateVdc({ name, description, quota, requestId }, context) {
    if (!isName(name)) throw invalid("name", `expected ${NAME_RULE}`);
    await propose(context, { type: "vdc.create", name, description, quota: checked(description, quota) }, requestId);
    return { vdc: findVdc(context.store.view(), name, context) };
  },

  async ListVdcs(request, context) {
    const { view, info } = await readState(context, request.consistency);
    return { vdcs: vdcsOf(view, context).map((vdc) => toVdc(view, vdc)), read: info };
  },

  async GetVdc(request, context) {
    const { view, info } = await readState(context, request.consistency);
    return { vdc: findVdc(view, request.name, context), read: info };
  },

  async ChangeVdc({ name, description, quota, requestId }, context) {
    const changes = { quota: checked(description ?? "", quota), ...(description === undefined ? {} : { description }) };
    await propose(context, { type: "vdc.change", name, ...changes }, requestId);
    return { vdc: findVdc(context.store.view(), name, context) };
  },

  async DeleteVdc({ name, requestId }, context) {
    await propose(context, { type: "vdc.delete", name }, requestId);
    return {};
  },
};
