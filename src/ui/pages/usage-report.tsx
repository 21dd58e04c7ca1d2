/** Metered hours and cost per vdc, service or VM. */
import type { JSX } from "preact";
import type { GetUsageReportResponse__Output, UsageReportRow__Output } from "../../gen/roost/v1/pricing.ts";
import { formatUsageCsv, HOUR_COLUMNS, HOUR_KEYS, listOwnerKeys, OWNER_COLUMNS } from "../../model/pricing/format.ts";
import { formatCost } from "../../model/pricing/money.ts";
import { activeTab, DocsLink, Tabs } from "../components/basics.tsx";
import { Table } from "../components/table.tsx";
import { PERIODIC, useQuery } from "../client/store.ts";
import { query, updateQuery } from "../router.ts";

const GROUPS = { vdc: "By vdc", service: "By service", vm: "By VM" };
const MONTHS_OFFERED = 37;

export function UsageReport(): JSX.Element {
  const now = new Date();
  const months = Array.from({ length: MONTHS_OFFERED }, (_, i) =>
    new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - i)).toISOString().slice(0, 7),
  );
  const to = query.value.get("to") ?? months[0]!;
  const from = query.value.get("from") ?? to;
  const by = activeTab(GROUPS, "by");
  const { value, error } = useQuery<GetUsageReportResponse__Output>(`/usage/report?${new URLSearchParams({ from, to, by })}`, [
    PERIODIC,
  ]).value;
  const picker = (label: string, month: string, pick: (month: string) => Record<string, string>): JSX.Element => (
    <label>
      {label}{" "}
      <select value={month} onChange={({ currentTarget }) => updateQuery(pick(currentTarget.value))}>
        {months.map((one) => (
          <option key={one}>{one}</option>
        ))}
      </select>
    </label>
  );
  const owners = listOwnerKeys(by);
  return (
    <>
      <div class="head">
        <div>
          <h1>Usage and cost</h1>
          <p class="soft">
            Months are in UTC. Costs use the rates that applied at the time.{" "}
            <DocsLink page="how-to/quotas#pricing">How to set prices</DocsLink>
          </p>
        </div>
        <button type="button" disabled={value === null} onClick={() => value && downloadCsv(value)}>
          Download CSV
        </button>
      </div>
      <p>
        {picker("From", from, (month) => ({ from: month, to: month > to ? month : to }))}{" "}
        {picker("to", to, (month) => ({ from: month < from ? month : from, to: month }))}
      </p>
      <Tabs label="Grouping" tabs={GROUPS} name="by" />
      <Table
        rows={value?.rows}
        error={error}
        rowKey={({ vdc, service, vm }) => `${vdc}/${service}/${vm}`}
        searchTerms={({ vdc, service, vm }) => [vdc, service, vm]}
        columns={[
          ...owners.map(
            (key) => [OWNER_COLUMNS[key], (row: UsageReportRow__Output) => row[key] || "–", key === by ? "clip" : "clip lo"] as const,
          ),
          ...HOUR_KEYS.map((key) => [HOUR_COLUMNS[key], (row: UsageReportRow__Output) => row[key].toFixed(1), "n lo"] as const),
          ["Cost", ({ cost }) => formatCost(cost), "n"],
        ]}
      />
      {value !== null && (
        <p>
          {value.rows.length === 0 ? (
            "No usage was recorded in this period."
          ) : (
            <b>Total: {formatCost(value.total?.cost ?? 0, value.currency)}</b>
          )}
        </p>
      )}
    </>
  );
}

function downloadCsv(report: GetUsageReportResponse__Output): void {
  const href = URL.createObjectURL(new Blob([formatUsageCsv(report)], { type: "text/csv" }));
  Object.assign(document.createElement("a"), { href, download: `usage-${report.from}-to-${report.to}-by-${report.by}.csv` }).click();
  URL.revokeObjectURL(href);
}
