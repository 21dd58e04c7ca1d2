/** The page of one resource of any declared kind: its health, its fields, what it uses and what uses it. */
import type { JSX } from "preact";
import { capitalize } from "../../base/text/words.ts";
import type { Firewall__Output } from "../../gen/roost/v1/network.ts";
import type { ListRelationsResponse__Output } from "../../gen/roost/v1/status.ts";
import { ENTRY_KINDS } from "../../model/network/format-paths.ts";
import { formatRef } from "../../model/object-ref.ts";
import { apiNames, isRenamable, kindNoun, type ResourceKind, type ResourceMessage } from "../../model/resource.ts";
import { findKind } from "../../model/resources.ts";
import { PERIODIC, useQuery } from "../client/store.ts";
import { DetailRow, ErrorMessage, Skeleton } from "../components/basics.tsx";
import { findingKey, FindingLine } from "../components/finding.tsx";
import { AddRuleButton, FirewallRules } from "../components/firewalls.tsx";
import { InboundPaths } from "../components/inbound-paths.tsx";
import { HealthBadge, RelationRows, useResourceStatus } from "../components/resource-status.tsx";
import { ObjectHistory } from "../components/timeline.tsx";
import { formatTime } from "../format/text.ts";
import { path } from "../router.ts";
import { isProblem, Problems, RenameButton, ResourceActions } from "./resources.tsx";
import { ScheduleRuns } from "../components/schedule-runs.tsx";
import { isScheduleKind } from "../../model/schedule/run.ts";

export function ResourcePage({ name }: { name: string }): JSX.Element {
  const kind = findKind(path.value.split("/")[2] ?? "");
  const source = kind === undefined ? "" : `/${kind.plural}/${encodeURIComponent(name)}`;
  const { value, error } = useQuery<Record<string, ResourceMessage>>(source, [kind?.name ?? "", PERIODIC]).value;
  if (kind === undefined) return <h1>Page not found</h1>;
  if (error?.status === 404) return <h1>{`${capitalize(kindNoun(kind))} ${name} does not exist.`}</h1>;
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what={`Could not load ${name}.`} error={error} />;
  return <Details kind={kind} name={name} resource={value[apiNames(kind).field]!} />;
}

function Details({ kind, name, resource }: { kind: ResourceKind; name: string; resource: ResourceMessage }): JSX.Element {
  const subject = { kind: kind.name, name };
  const { value, error } = useResourceStatus(subject);
  const status = error === null ? value?.resources[0] : undefined;
  const related = useQuery<ListRelationsResponse__Output>(`/relations?${new URLSearchParams(subject)}`, [kind.name, "vm"]).value;
  const time = { nowMs: Date.now(), format: formatTime };
  const columns = kind.columns.map(({ label, cell }) => [label, cell(resource, time)] as const);
  const rows = [...columns, ...(kind.details?.(resource).filter((row) => !isProblem(row)) ?? [])];
  return (
    <>
      <div class="head">
        <div>
          <h1>{`${capitalize(kindNoun(kind))} ${name}`}</h1>
          <p aria-live="polite">{(value ?? error) && <HealthBadge health={status?.health} />}</p>
        </div>
        <div class="acts">
          {kind.name === "firewall" && <AddRuleButton firewall={resource as Firewall__Output} />}
          {isRenamable(kind) && <RenameButton kind={kind} resource={resource} />}
          <ResourceActions kind={kind} resource={resource} />
        </div>
      </div>
      {!status?.findings.length && <Problems kind={kind} resources={[resource]} />}
      <ul class="list" hidden={!status?.findings.length}>
        {status?.findings.map((finding) => (
          <FindingLine key={findingKey(finding)} finding={finding} />
        ))}
      </ul>
      {ENTRY_KINDS.includes(kind.name) && <InboundPaths via={`${kind.name}/${name}`} />}
      {kind.name === "firewall" && <FirewallRules firewall={resource as Firewall__Output} />}
      {isScheduleKind(kind.name) && <ScheduleRuns kind={kind.name} schedule={resource} />}
      <div class="two">
        <section class="stack">
          <h2>Details</h2>
          <dl>{rows.map(([label, text]) => text !== "" && <DetailRow key={label + text} name={label} value={text} />)}</dl>
        </section>
        <div class="stack gap">
          <ErrorMessage what="Could not load the related resources." error={related.error} />
          {Object.entries(related.value ? { Uses: related.value.uses, "Used by": related.value.usedBy } : {}).map(([heading, objects]) => (
            <section key={heading} class="stack">
              <h2>{heading}</h2>
              {objects.length === 0 ? (
                <p class="soft">Nothing.</p>
              ) : (
                <dl>
                  <RelationRows objects={objects} />
                </dl>
              )}
            </section>
          ))}
        </div>
      </div>
      <ObjectHistory object={resource.id || formatRef(subject)} triggers={[kind.name, "edge", "task.done", "task.failed"]} />
    </>
  );
}
