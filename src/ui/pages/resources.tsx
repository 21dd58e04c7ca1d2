/** The default table and page of every declared resource kind (src/model/resource.ts). */
import type { ComponentChildren, JSX } from "preact";
import { fetchAllPages } from "../../base/pagination.ts";
import type { ResourceStatus__Output } from "../../gen/roost/v1/status.ts";
import { listFields } from "../../model/resource-fields.ts";
import { capitalize } from "../../base/text/words.ts";
import {
  apiNames,
  isTenantKind,
  kindNoun,
  kindPluralNoun,
  qualifiedName,
  type ResourceKind,
  type ResourceMessage,
} from "../../model/resource.ts";
import { findKind, RESOURCE_KINDS } from "../../model/resources.ts";
import { read } from "../client/api.ts";
import { type ActionProps, Prose } from "../components/basics.tsx";
import { ConnectionTest } from "../components/firewalls.tsx";
import { FormButton, DeleteButton } from "../components/form/button.tsx";
import { Table } from "../components/table.tsx";
import { canViewCluster, findOperatedVdc, PERIODIC, useLoader } from "../client/store.ts";
import { formatTime } from "../format/text.ts";
import { InboundPaths } from "../components/inbound-paths.tsx";
import { HealthBadge, ResourceProblem, useResourceStatus } from "../components/resource-status.tsx";
import { objectPath } from "../router.ts";
import { RunNowButton } from "../components/schedule-runs.tsx";
import { isScheduleKind } from "../../model/schedule/run.ts";

/** More would push the table out of view. */
const MAX_NOTES = 5;

interface SectionProps<Resource> {
  kind: string;
  /** The section is the whole page, so its heading is the `h1`. */
  isPage?: true;
  /** Other event kinds that affect the table. */
  refreshOn?: readonly string[];
  /** Additional buttons for a row. */
  actions?: (resource: Resource) => ComponentChildren;
  /** Shown between the heading and the table. */
  children?: ComponentChildren;
}

export function ResourceSection<Resource extends ResourceMessage>(props: SectionProps<Resource>): JSX.Element {
  const { isPage, refreshOn = [], actions, children } = props;
  const kind = findKind(props.kind)!;
  const { value, error } = useLoader(kind.plural, [kind.name, ...refreshOn], (signal) => loadAll<Resource>(kind, signal)).value;
  const status = useResourceStatus({ kind: kind.name });
  const statuses = (status.error === null && status.value?.resources) || [];
  const health = new Map(statuses.map((one) => [one.name, one.health]));
  const renderHealth = (resource: Resource): JSX.Element => <HealthBadge health={health.get(qualifiedName(resource))} />;
  const isChecked = statuses.some((one) => one.health !== "unchecked");
  const title = capitalize(kindPluralNoun(kind));
  const time = { nowMs: Date.now(), format: formatTime };
  // An edge is "active" even while it serves nothing, which would contradict its status.
  const columns = kind.columns.filter(({ wide, label }) => wide !== true && (kind.edge === undefined || label !== "State"));
  return (
    <section class="stack">
      <div class="head">
        <div>
          {isPage ? <h1>{statuses.length === value?.length ? summarize(kind, statuses) : title}</h1> : <h2>{title}</h2>}
          <p class="soft">{kind.description}</p>
        </div>
        <FormButton
          {...getPermission(kind, findOperatedVdc())}
          {...(isPage && { kind: "main" })}
          form={(forms) => (kind.name === "pool" ? forms.createPool() : forms.createResource(kind.name))}
        >
          Create {kindNoun(kind)}
        </FormButton>
      </div>
      {children}
      <Problems kind={kind} resources={value ?? []} />
      {!isPage && value?.length === 0 && <p>No {kindPluralNoun(kind)} yet.</p>}
      <Table
        rows={value ?? undefined}
        error={error}
        rowKey={({ id }: Resource) => id}
        {...(isPage && { searchTerms: (resource: Resource) => [resource.name, ...columns.map(({ cell }) => cell(resource, time))] })}
        columns={[
          ["Name", (resource) => <a href={objectPath({ kind: kind.name, name: qualifiedName(resource) })}>{resource.name}</a>, "clip"],
          ...(isChecked ? [["Status", renderHealth] as const] : []),
          // A phone shows only the first two columns.
          ...columns.map(({ label, cell, numeric }, i) => {
            // A column of short words, such as subnets, must not wrap.
            const isText = value?.some((resource) => /[\s,]|^.{29}/.test(cell(resource, time)));
            const classes = `${numeric ? "n" : isText ? "text" : ""}${i === 0 && !isChecked ? "" : " lo"}`;
            return [label, (resource: Resource) => cell(resource, time) || "–", classes] as const;
          }),
        ]}
        actions={(resource) => (
          <>
            {actions?.(resource)}
            <ResourceActions kind={kind} resource={resource} />
          </>
        )}
      />
    </section>
  );
}

function summarize(kind: ResourceKind, statuses: readonly ResourceStatus__Output[]): ComponentChildren {
  if (statuses.length === 0) return `No ${kindPluralNoun(kind)} yet.`;
  const unhealthy = statuses.filter(({ health }) => health !== "ok" && health !== "unchecked");
  if (unhealthy.length > 0) return <ResourceProblem resources={unhealthy} />;
  const subject = statuses.length === 1 ? `1 ${kindNoun(kind)} is` : `${statuses.length} ${kindPluralNoun(kind)} are`;
  return `${subject} ${statuses.every(({ health }) => health === "ok") ? "healthy" : "configured"}.`;
}

function getPermission(kind: ResourceKind, vdc: string | null | undefined): Pick<ActionProps, "role" | "reads" | "vdc"> {
  return { role: kind.permissions.write, reads: kind.scope === "owner", vdc: (isTenantKind(kind) && vdc) || null };
}

export function RenameButton({ kind, resource }: { kind: ResourceKind; resource: ResourceMessage }): JSX.Element {
  return (
    <FormButton {...getPermission(kind, resource.vdc)} form={(forms) => forms.renameResource(kind.name, resource)}>
      Rename
    </FormButton>
  );
}

export function ResourceActions({ kind, resource }: { kind: ResourceKind; resource: ResourceMessage }): JSX.Element {
  const permission = getPermission(kind, resource.vdc);
  const what = `${kindNoun(kind)} ${resource.name}`;
  return (
    <>
      {isScheduleKind(kind.name) && <RunNowButton kind={kind.name} schedule={resource} />}
      {listFields(kind).some(({ immutable }) => immutable !== true) && (
        <FormButton {...permission} form={(forms) => forms.editResource(kind.name, resource)}>
          Edit<span class="hear"> {what}</span>
        </FormButton>
      )}
      <DeleteButton {...permission} what={what} form={(forms) => forms.deleteResource(kind.name, resource)} />
    </>
  );
}

export function isProblem([label, text]: readonly [string, string]): boolean {
  return ["Problem", "Warning"].includes(label) && text !== "";
}

/** The details that need attention. They are too long for a table cell. */
export function Problems({ kind, resources }: { kind: ResourceKind; resources: readonly ResourceMessage[] }): JSX.Element[] {
  const problems = resources.flatMap((one) => (kind.details?.(one) ?? []).filter(isProblem).map(([, text]) => `${one.name}: ${text}`));
  const more = problems.length - MAX_NOTES;
  const shown = more > 1 ? [...problems.slice(0, MAX_NOTES), `${more} more problems are listed on the resources' own pages`] : problems;
  return shown.map((problem) => (
    <p key={problem} class="note">
      <Prose text={problem} />
    </p>
  ));
}

function loadAll<Resource>(kind: ResourceKind, signal: AbortSignal): Promise<Resource[]> {
  return fetchAllPages(
    (pageToken) => read<Record<string, unknown> & { nextPageToken: string }>(`/${kind.plural}`, { pageToken }, signal),
    (page) => page[apiNames(kind).table] as Resource[],
  );
}

/** The page for one kind or, without a name, an index of all kinds. */
export function Resources({ name }: { name: string }): JSX.Element {
  if (findKind(name) !== undefined) return <ResourceSection key={name} kind={name} isPage refreshOn={["vm", "node"]} />;
  return (
    <>
      <h1>All resources</h1>
      <ul class="list">
        {RESOURCE_KINDS.filter(({ scope }) => scope !== "cluster" || canViewCluster()).map((kind) => (
          <li key={kind.name}>
            <a href={`/resources/${kind.plural}`}>{capitalize(kindPluralNoun(kind))}</a> <span class="soft">{kind.description}</span>
          </li>
        ))}
      </ul>
    </>
  );
}

/** A page with a table for each of its kinds. */
export function KindTables({ kinds = [] }: { kinds?: readonly string[] | undefined }): JSX.Element {
  return (
    <>
      {kinds.map((kind, i) => (
        <ResourceSection key={kind} kind={kind} {...(i === 0 && { isPage: true })} refreshOn={["vm", "edge", PERIODIC]} />
      ))}
    </>
  );
}

export function Reachability(): JSX.Element {
  return (
    <>
      <InboundPaths />
      <ConnectionTest />
    </>
  );
}
