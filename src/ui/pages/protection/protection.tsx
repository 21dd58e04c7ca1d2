/** What each VM would survive, worst first, with a button for each gap. */
import type { JSX } from "preact";
import type { ListProtectionResponse__Output, ProtectionCheck__Output, VmProtection__Output } from "../../../gen/roost/v1/protection.ts";
import { ASPECTS, isGap } from "../../../model/protection/aspects.ts";
import { describeEvidence } from "../../../model/protection/evidence.ts";
import { canViewCluster, useQuery, vms } from "../../client/store.ts";
import { DocsLink, Prose, Since, StatusBadge } from "../../components/basics.tsx";
import { Filter, filter } from "../../components/filter.tsx";
import { RemedyButton } from "../../components/remedy.tsx";
import { FILTER_THRESHOLD, Table } from "../../components/table.tsx";

const REFRESH_ON = ["vm", "node", "pool", "backup", "alert", "task.done", "task.failed"];
/** The page reloads with every event, and each inspection lists all pools on all nodes. */
const MAX_INSPECTION_AGE_MS = 10_000;
const SHAPES = { ok: "run", warning: "wait", error: "bad" } as const;

export function Protection(): JSX.Element {
  const { value, error } = useQuery<ListProtectionResponse__Output>(
    `/protection?pageSize=1000&maxInspectionAgeMs=${MAX_INSPECTION_AGE_MS}&search=${encodeURIComponent(filter.value.trim())}`,
    REFRESH_ON,
  ).value;
  const unscheduled = (value?.vms ?? [])
    .flatMap(({ checks }) => checks)
    .filter(({ remedies }) => remedies[0]?.options["add-vms"] !== undefined);
  return (
    <>
      <div class="head">
        <div>
          <h1 aria-live="polite">{value?.summary ?? "Protection"}</h1>
          <p class="soft">
            A VM is protected if it restarts when its node fails, and has a recent backup that boots, in two stores.{" "}
            <DocsLink page="how-to/backups#protection" />
          </p>
        </div>
        {unscheduled.length > 1 && value?.scheduleAll && <RemedyButton remedy={value.scheduleAll} />}
      </div>
      <div class="stack protection">
        {(vms.value.size >= FILTER_THRESHOLD || filter.value !== "") && <Filter by="name" />}
        {value?.vms.length === 0 && filter.value !== "" && <p>Nothing matches this filter.</p>}
        <Table
          rows={value?.vms}
          error={error}
          rowKey={({ vm }) => vm}
          columns={[
            ["VM", ({ vm }) => <a href={`/vms/${encodeURIComponent(vm)}?tab=recovery`}>{vm}</a>, "text"],
            ...Object.values(ASPECTS).map(
              (heading, i) => [heading, (row: VmProtection__Output) => <CheckCell row={row} check={row.checks[i]!} />, "text"] as const,
            ),
          ]}
        />
        {value !== null && value.nextPageToken !== "" && (
          <p class="soft">These are the least protected VMs. Filter by name to find others.</p>
        )}
      </div>
    </>
  );
}

function CheckCell({ row, check }: { row: VmProtection__Output; check: ProtectionCheck__Output }): JSX.Element {
  const { aspect, state, label, atMs, reason, detail, remedies, evidence, findings } = check;
  return (
    <div data-heading={ASPECTS[aspect]} title={reason}>
      {state === "skipped" ? (
        <span class="soft">{label || "–"}</span>
      ) : (
        <StatusBadge shape={SHAPES[state]}>
          {atMs !== 0 && (
            <>
              <Since ms={atMs} /> ago{label !== "" && ", "}
            </>
          )}
          {label}
        </StatusBadge>
      )}
      {detail !== "" && (
        <span class="small">
          <Prose text={detail} />
        </span>
      )}
      {evidence !== null && (
        <span class="small soft">
          {describeEvidence(evidence)} <Since ms={evidence.atMs} /> ago
        </span>
      )}
      {findings.map((finding, i) => (
        <span key={i} class="small" title={finding.message}>
          {finding.title || (finding.label !== label && finding.label)}
        </span>
      ))}
      {remedies.map((remedy, i) => (
        <RemedyButton key={i} remedy={remedy} vm={row} />
      ))}
      {isGap(check) && remedies.length === 0 && aspect === "failover" && canViewCluster() && (
        <a class="btn" href="/proof">
          Open HA checks
        </a>
      )}
      {check.kind === "disks-left-out" && remedies.length === 0 && (
        <DocsLink page="how-to/backups#choose-the-disks">How to include them</DocsLink>
      )}
    </div>
  );
}
