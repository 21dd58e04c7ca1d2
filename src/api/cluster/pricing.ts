/** Reports of metered usage. */
import { invalid, notFound } from "../../base/errors.ts";
import type { UsageReportRow } from "../../gen/roost/v1/pricing.ts";
import { vdcExists } from "../../model/access/vdc.ts";
import { HOUR_KEYS } from "../../model/pricing/format.ts";
import { addTotals, NO_USAGE, type Owner, sumMeteredUsage, type Totals, USAGE_GROUPS } from "../../model/pricing/metering.ts";
import { fromMicros } from "../../model/pricing/money.ts";
import { getCurrency } from "../../model/pricing/rates.ts";
import { formatMonth } from "../../controllers/pricing/metering.ts";
import { unfiltered, visibleVdcs } from "../auth/vdc-scope.ts";
import { type ApiHandlers, serveRead } from "../context.ts";
import { mapSliced, runSlicedIfSlow } from "../../base/async/time-slicing.ts";
import { isOfPresentVdc, isRecordVisible, nameDeletedVdc, type VdcStamp } from "../../model/access/vdc-identity.ts";

export const pricingService: ApiHandlers<"PricingService"> = {
  GetUsageReport: serveRead(async (view, request, context) => {
    const to = requireMonth("to", request.to || formatMonth(context.nowMs()));
    const from = requireMonth("from", request.from || to);
    if (from > to) throw invalid("from", `expected a month that is not after ${to}`);
    const by = USAGE_GROUPS.find((group) => group === (request.by || "vdc"));
    if (by === undefined) throw invalid("by", `expected one of ${USAGE_GROUPS.join(", ")}, not ${JSON.stringify(request.by)}`);
    const visible = visibleVdcs(context.identity);
    // A name means the vdc that has it now, or else the last ones that had it.
    const isSuperseded = (owner: VdcStamp): boolean => vdcExists(view, owner.vdc) && !isOfPresentVdc(view, owner);
    const isRequested = (owner: VdcStamp): boolean =>
      request.vdc === "" || request.vdc === owner.vdcId || (request.vdc === owner.vdc && !isSuperseded(owner));
    const includesVdc = (owner: VdcStamp): boolean => isRequested(owner) && isRecordVisible(view, visible, owner);
    const rows = await runSlicedIfSlow(context, sumMeteredUsage(unfiltered(view), { from, to, by, includesVdc }, context.nowMs()));
    // A deleted vdc still has its usage.
    if (request.vdc !== "" && rows.length === 0 && !vdcExists(view, request.vdc)) throw notFound("vdc", request.vdc);
    const total = rows.reduce(addTotals, { vdc: "", service: "", vm: "", ...NO_USAGE });
    return {
      from,
      to,
      by,
      currency: getCurrency(view.cluster?.settings),
      rows: await mapSliced(context, rows, (row) => toRow(isSuperseded(row) ? { ...row, vdc: nameDeletedVdc(row.vdc) } : row)),
      total: toRow(total),
    };
  }),
};

function requireMonth(field: string, text: string): string {
  if (!/^\d{4}-(?:0[1-9]|1[0-2])$/.test(text)) throw invalid(field, `expected a month such as 2027-01, not ${JSON.stringify(text)}`);
  return text;
}

function toRow(row: Owner & Totals): UsageReportRow {
  const { vdc, vdcId = "", service, vm, cost } = row;
  const hours = HOUR_KEYS.map((key) => [key, Number(row[key].toFixed(4))] as const);
  return { vdc, vdcId, service, vm, ...Object.fromEntries(hours), cost: fromMicros(Math.round(cost)) };
}
