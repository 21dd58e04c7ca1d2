/** The health and the VMs of all datacenters. Each one loads on its own, so one that is unreachable does not delay the others. */
import type { ComponentChildren, JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import type {
  Datacenter__Output,
  DatacenterRef__Output,
  GetDatacenterResponse__Output,
  ListDatacentersResponse__Output,
} from "../../gen/roost/v1/datacenter.ts";
import { formatNodeState } from "../../model/node/node.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { inDatacenter } from "../client/datacenter.ts";
import { PERIODIC, shownErrors, useListed, useQuery } from "../client/store.ts";
import { ErrorMessage, type Shape, StatusBadge } from "../components/basics.tsx";
import { Table } from "../components/table.tsx";

const HEALTH: Readonly<Record<Datacenter__Output["health"], readonly [Shape, string]>> = {
  ok: ["run", "Healthy"],
  warning: ["wait", "Needs attention"],
  error: ["bad", "Error"],
  unknown: ["wait", "Unknown"],
};

const VM_SHAPES: ReadonlyMap<string, Shape> = new Map([
  ["running", "run"],
  ["pending", "wait"],
  ["unknown", "wait"],
  ["stopped", "off"],
  ["suspended", "off"],
  ["paused", "off"],
  ["failed", "bad"],
]);

export function Datacenters(): JSX.Element {
  const { value, error } = useQuery<ListDatacentersResponse__Output>("/datacenters", ["cloud"]).value;
  return (
    <>
      <h1>Datacenters</h1>
      {error !== null && <ErrorMessage what="Could not load the datacenters." error={error} />}
      {value?.datacenters.length === 1 && (
        <p>
          This cluster is the only datacenter. To add another roost cluster, <a href="/clouds">create a cloud</a> with the driver{" "}
          <code>roost</code>.
        </p>
      )}
      {value?.datacenters.map((one) => (
        <DatacenterSection key={`${one.local} ${one.name}`} {...one} />
      ))}
    </>
  );
}

function DatacenterSection({ name, local }: DatacenterRef__Output): JSX.Element {
  const path = local ? "/datacenter" : `/datacenter?datacenter=${encodeURIComponent(name)}`;
  const { value, error } = useQuery<GetDatacenterResponse__Output>(path, [PERIODIC]).value;
  const Link = ({ to, children }: { to: string; children: ComponentChildren }): JSX.Element => (
    <a href={inDatacenter(to, local ? "" : name)} target={local ? undefined : "_self"}>
      {children}
    </a>
  );
  const title = <h2>{local ? `${name} (this cluster)` : <Link to="/">{name}</Link>}</h2>;
  useListed(shownErrors, error);
  if (error !== null) {
    return (
      <section class="stack">
        {title}
        {error.status === 401 ? (
          <p>
            <Link to="/vms">Log in to {name}</Link> to see and manage its VMs.
          </p>
        ) : (
          <ErrorMessage what="Its state is unknown." error={error} />
        )}
      </section>
    );
  }
  const datacenter = value?.datacenter ?? undefined;
  return (
    <section class="stack">
      {title}
      {datacenter !== undefined && <Summary {...datacenter} />}
      <Table
        rows={datacenter?.vms}
        rowKey={(vm) => vm.name}
        searchTerms={(vm) => [vm.name, vm.instanceOf, vm.vdc, vm.node, vm.ip]}
        columns={[
          [
            "VM",
            (vm) => (
              <Link to={`/vms/${encodeURIComponent(vm.name)}`}>{vm.instanceOf === "" ? vm.name : `${vm.instanceOf} (${vm.name})`}</Link>
            ),
          ],
          ["State", ({ state }) => <StatusBadge shape={VM_SHAPES.get(state) ?? "go"}>{formatVmState(state)}</StatusBadge>],
          ["Node", (vm) => vm.node || "–", "lo"],
          ["VDC", (vm) => vm.vdc, "lo"],
          ["Address", (vm) => vm.ip || "–", "lo"],
          ["CPUs", (vm) => vm.cpus, "n lo"],
          ["Memory", (vm) => formatBytes(vm.memoryMib * 2 ** 20), "n lo"],
        ]}
      />
    </section>
  );
}

function Summary({ health, problems, nodes, vms }: Datacenter__Output): JSX.Element {
  const [shape, label] = Object.hasOwn(HEALTH, health) ? HEALTH[health] : HEALTH.unknown;
  const counts = [
    ...nodes.map(({ state, count }) => `${formatCount(count, "node")} ${formatNodeState(state)}`),
    formatCount(vms.length, "VM"),
  ];
  return (
    <>
      <p>
        <StatusBadge shape={shape}>{label}</StatusBadge>
        {problems.length > 0 && ` · ${problems.join("; ")}`}
      </p>
      <p class="soft">{counts.join(", ")}</p>
    </>
  );
}
