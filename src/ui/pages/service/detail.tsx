/** A service's page: its roles with their members, and why it has this size. */
import type { JSX } from "preact";
import type { ExplainServiceResponse__Output, RoleExplanation__Output } from "../../../gen/roost/v1/autoscale.ts";
import type {
  GetServiceResponse__Output,
  Scaling__Output,
  Service__Output,
  ServiceMember__Output,
  ServiceRole__Output,
} from "../../../gen/roost/v1/service.ts";
import { formatDemand } from "../../../model/service/scaling.ts";
import { formatVmState } from "../../../model/vm/lifecycle.ts";
import { PERIODIC, useQuery } from "../../client/store.ts";
import { ErrorMessage, NodeName, Prose, Skeleton, StatusBadge } from "../../components/basics.tsx";
import { DeleteButton, FormButton } from "../../components/form/button.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { ObjectHistory } from "../../components/timeline.tsx";
import { formatActor, formatNames } from "../../format/text.ts";
import { getServiceShape, SERVICE_EVENTS } from "../../view-models/service-state.ts";

export function ServicePage({ name }: { name: string }): JSX.Element {
  const path = `/services/${encodeURIComponent(name)}`;
  const { value, error } = useQuery<GetServiceResponse__Output>(path, SERVICE_EVENTS).value;
  const service = value?.service ?? null;
  const autoscales = service?.roles.some(({ autoscale }) => autoscale !== null) === true;
  const load = useQuery<ExplainServiceResponse__Output>(autoscales ? `${path}/explain` : "", ["service", PERIODIC]).value.value;
  if (error?.status === 404) return <h1>Service {name} does not exist.</h1>;
  if (service === null)
    return (
      <>
        <h1>{name}</h1>
        {error === null ? <Skeleton /> : <ErrorMessage what="Could not load the service." error={error} />}
      </>
    );
  return (
    <>
      <Header service={service} />
      {service.roles.map((role) => (
        <RoleSection key={role.name} service={service} role={role} load={load?.roles.find((one) => one.role === role.name)} />
      ))}
      {service.scalings.length > 0 && <ScalingHistory scalings={service.scalings} />}
      <ObjectHistory object={service.id} triggers={["service", "task.done", "task.failed"]} />
    </>
  );
}

function Header({ service }: { service: Service__Output }): JSX.Element {
  const { name, vdc, state, task, problem } = service;
  const isOff = state === "stopped" || state === "stopping";
  const action = { vdc, blocked: state === "deleting" ? "the service is being deleted" : null };
  return (
    <div class="stack">
      <div class="head">
        <div>
          <h1>{name}</h1>
          <p aria-live="polite">
            <StatusBadge shape={getServiceShape(service)}>{state}</StatusBadge>
            {task !== "" && (
              <>
                {" · "}
                <a href={`/tasks/${task}`}>View task</a>
              </>
            )}
          </p>
        </div>
        <div class="acts">
          <FormButton {...action} form={(forms) => forms.actionForm("service", isOff ? "StartService" : "StopService", service)}>
            {isOff ? "Start" : "Stop"}
          </FormButton>
          <FormButton {...action} form={(forms) => forms.editService(service)}>
            Edit definition
          </FormButton>
          <DeleteButton what={`service ${name}`} vdc={vdc} form={(forms) => forms.actionForm("service", "DeleteService", service)} />
        </div>
      </div>
      {problem !== "" && (
        <p class="note">
          <b class="st wait">This service needs attention.</b>{" "}
          <span>
            <Prose text={problem} />
          </span>
        </p>
      )}
    </div>
  );
}

interface RoleProps {
  service: Service__Output;
  role: ServiceRole__Output;
  /** Undefined unless a role of the service autoscales. */
  load: RoleExplanation__Output | undefined;
}

function RoleSection({ service, role, load }: RoleProps): JSX.Element {
  const { name, ready, wanted, min, max, after, endpoint, members } = role;
  const facts = [
    `${ready} of ${wanted} ready`,
    min < max && `${role.autoscale === null ? "scales" : "autoscales"} from ${min} to ${max}`,
    after.length > 0 && `starts after ${formatNames(after)}`,
    endpoint !== "" && `load balancer at ${endpoint}`,
  ];
  return (
    <section class="stack aligned">
      <div class="head">
        <div>
          <h2>{name}</h2>
          <p class="soft">{facts.filter(Boolean).join(" · ")}</p>
        </div>
        <FormButton vdc={service.vdc} form={(forms) => forms.scaleService(service, role)}>
          Scale<span class="hear"> {name}</span>
        </FormButton>
      </div>
      {load !== undefined && load.reason !== "" && <Load load={load} />}
      <Table
        rows={members}
        rowKey={({ vmId }) => vmId}
        columns={[
          ["Member", ({ vm }) => <a href={`/vms/${encodeURIComponent(vm)}`}>{vm}</a>],
          ["State", (member) => <MemberState member={member} />, "text"],
          ["Location", ({ node, cloud }) => (node === "" ? (cloud && `Cloud ${cloud}`) || "–" : <NodeName name={node} />), "lo"],
          ["Address", ({ address }) => address || "–", "lo"],
        ]}
      />
    </section>
  );
}

function Load({ load: { reason, demands, problems } }: { load: RoleExplanation__Output }): JSX.Element {
  return (
    <div>
      <p>
        <Prose text={reason} />
      </p>
      {[...demands.map(formatDemand), ...problems.map(({ source, problem }) => `${source}: ${problem}`)].map((line) => (
        <p key={line} class="soft">
          <Prose text={line} />
        </p>
      ))}
    </div>
  );
}

function MemberState({ member: { state, ready, leaving, outdated } }: { member: ServiceMember__Output }): JSX.Element {
  const note = outdated && !leaving && <span class="soft"> · will be replaced</span>;
  if (leaving) return <StatusBadge shape="go">leaving</StatusBadge>;
  const shape = ready ? "run" : (({ failed: "bad", unknown: "bad", pending: "wait", stopped: "off" } as const)[state] ?? "go");
  return (
    <>
      <StatusBadge shape={shape}>{ready ? "ready" : state === "running" ? "not ready" : formatVmState(state)}</StatusBadge>
      {note}
    </>
  );
}

function ScalingHistory({ scalings }: { scalings: readonly Scaling__Output[] }): JSX.Element {
  return (
    <section class="stack">
      <h2>Scaling history</h2>
      <Table
        rows={scalings.toReversed()}
        rowKey={({ atMs, role, to }) => `${atMs} ${role} ${to}`}
        columns={[
          ["Time", ({ atMs }) => <Timestamp ms={atMs} />],
          ["Change", ({ role, from, to }) => `${role} from ${from} to ${to}`, "text"],
          ["By", ({ actor }) => formatActor(actor), "lo"],
          ["Load", ({ demands }) => demands.map(formatDemand).join("; ") || "–", "text lo"],
        ]}
      />
    </section>
  );
}
