/** One node: its VMs, and side by side what a failure and a drain would do to them. */
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import { DAY_MS, formatBytes, formatMib } from "../../../base/units.ts";
import type { GetNodeResponse__Output } from "../../../gen/roost/v1/node.ts";
import { singleNodeScenarios, type Forecast, useForecasts } from "../../view-models/forecasts.ts";
import { formatLabels, formatRole, isNodeDown, nodeBadge } from "../../view-models/node-state.ts";
import { FormButton } from "../../components/form/button.tsx";
import { Skeleton, DetailRow, DocsLink, ErrorMessage, Prose, Since, StatusBadge } from "../../components/basics.tsx";
import { CapacityMap } from "../../components/charts/capacity-map.tsx";
import { Menu } from "../../components/menu.tsx";
import { Table } from "../../components/table.tsx";
import { UsageCharts } from "../../components/charts/usage.tsx";
import { capacityMib } from "../../view-models/sizes.ts";
import { hasQuorum, hasRole, type Node, nodes, PERIODIC, useQuery, vmsByNode } from "../../client/store.ts";
import { formatSeconds, formatTime } from "../../format/text.ts";
import { NodeStorageDisks } from "../ceph.tsx";
import { DrainPlan } from "./drain.tsx";
import { LinkNotices, NodeLinks } from "./links.tsx";
import { VmOutcomes } from "./vm-outcomes.tsx";
import { WaitNotice } from "./wait-notice.tsx";

export function NodePage({ name }: { name: string }): JSX.Element {
  const node = nodes.value.find((one) => one.name === name || one.id === name);
  if (node === undefined)
    return (
      <div class="stack">
        <h1>Node {name} not found</h1>
        <p>
          It may have been removed. <a href="/nodes">View all nodes</a>
        </p>
      </div>
    );
  return (
    <>
      <Header node={node} />
      <CapacityMap nodes={[node]} vmsByNode={vmsByNode.value} reserved={new Map()} scenario={null} />
      {!isNodeDown(node) && (
        <div class="two">
          <FailureForecast node={node} />
          {hasRole("admin", null) && <DrainPlan node={node} />}
        </div>
      )}
      <NodeLinks node={node} />
      <UsageCharts of={{ node: node.name }} memoryMib={node.memoryMib} />
      {!node.witness && <NodeStorageDisks node={node.name} />}
      <UnmanagedVms node={node} />
      <HostDetails node={node} />
      {hasRole("admin", null) && (
        <p>
          <a href={`/discovery/${node.name}`}>Discover this host's VMs, devices and storage</a>
        </p>
      )}
    </>
  );
}

function Header({ node }: { node: Node }): JSX.Element {
  const { shape, word } = nodeBadge(node);
  return (
    <div class="stack">
      <div class="head">
        <div>
          <h1>{node.name}</h1>
          <p aria-live="polite">
            <StatusBadge shape={shape}>{word}</StatusBadge> for <Since ms={node.stateSinceMs} />
            {!isNodeDown(node) &&
              `, ${formatMib(node.memoryUsedMib)} of ${formatMib(capacityMib(node))} allocated to ${formatCount(node.vms, "VM")}`}
          </p>
        </div>
        <NodeActions node={node} />
      </div>
      {isNodeDown(node) && <DownNotice node={node} />}
      <LinkNotices node={node} />
      {node.problems.map((problem) => (
        <p key={problem} class="note">
          <b class="st wait">
            <Prose text={problem} />
          </b>
        </p>
      ))}
      {node.state !== "fenced" && <WaitNotice node={node} />}
    </div>
  );
}

/** Removal is permanent and rarely the right response to a failure, so it is in the menu. */
function NodeActions({ node }: { node: Node }): JSX.Element {
  return (
    <div class="acts">
      {isNodeDown(node) && (
        <a class="btn" href="/failovers">
          View failover
        </a>
      )}
      {(node.state === "unreachable" || (isNodeDown(node) && node.vms > 0)) && (
        <FormButton role="admin" form={(forms) => forms.fenceNode(node)}>
          Fence node
        </FormButton>
      )}
      <FormButton role="admin" form={(forms) => forms.changeNode(node)}>
        Edit node
      </FormButton>
      {(node.state === "disabled" || (node.quarantined && node.state === "ready")) && (
        <FormButton role="admin" form={(forms) => forms.actionForm("node", "EnableNode", node)}>
          Enable node
        </FormButton>
      )}
      {node.state === "ready" && (
        <FormButton role="admin" form={(forms) => forms.actionForm("node", "DisableNode", node)}>
          Disable node
        </FormButton>
      )}
      <Menu label="More">
        <FormButton role="admin" form={(forms) => forms.actionForm("node", "RenameNode", node)}>
          Rename node
        </FormButton>
        {(isNodeDown(node) || node.state === "maintenance") && (
          <FormButton role="admin" form={(forms) => forms.removeNode(node)}>
            Remove node
          </FormButton>
        )}
      </Menu>
    </div>
  );
}

function DownNotice({ node }: { node: Node }): JSX.Element {
  const isFenced = node.state === "fenced";
  return (
    <p class="note bad">
      <b class="st bad">
        {isFenced
          ? `${node.name} was fenced at ${formatTime(node.stateSinceMs)}.`
          : `${node.name} stopped responding at ${formatTime(node.unreachableSinceMs || node.stateSinceMs)}.`}
      </b>{" "}
      Check the host's power, network and roost service. The node rejoins the cluster automatically when it is back online.{" "}
      <DocsLink page="explanation/high-availability">How failover works</DocsLink>
    </p>
  );
}

function FailureForecast({ node }: { node: Node }): JSX.Element {
  const { value, error } = useForecasts(singleNodeScenarios(node.name));
  const forecast = value?.[0];
  return (
    <section class="stack">
      <div>
        <h2>If this node fails</h2>
        {forecast !== undefined && hasQuorum.value && <p class="soft">{describeForecast(node, forecast)}</p>}
        {!hasQuorum.value && <p class="soft">Failover is unavailable while the cluster has no quorum.</p>}
      </div>
      <ErrorMessage what="Could not load the failover forecast." error={error} />
      {value === null && error === null && <Skeleton />}
      <VmOutcomes all={forecast?.vms ?? []} isBad={({ outcome }) => outcome !== "recovers"}>
        {({ outcome, to, reason }) =>
          outcome === "recovers" ? (
            <StatusBadge shape="go">restarts on {to}</StatusBadge>
          ) : (
            <StatusBadge shape="wait">{reason === "" ? "stays down" : `stays down: ${reason}`}</StatusBadge>
          )
        }
      </VmOutcomes>
      {forecast !== undefined && forecast.recoveredCount > 0 && (
        <p class="soft">
          This includes a wait of {formatSeconds(forecast.proofMs)} to make sure that the VMs have stopped on this node.{" "}
          <a href="/proof">View HA checks</a>
        </p>
      )}
    </section>
  );
}

function describeForecast(node: Node, { quorum, vms: all, recoveredCount, budgetMs }: Forecast): string {
  if (!quorum) return `The cluster would lose quorum without ${node.name}, so no VMs would restart.`;
  if (all.length === 0) return "No VMs are running on this node.";
  if (recoveredCount === 0) return "Its VMs would stop and would not restart automatically.";
  const restart = `would restart on ${recoveredCount === 1 ? "another node" : "other nodes"} within ${formatSeconds(budgetMs)}.`;
  if (recoveredCount < all.length) return `${recoveredCount} of its ${all.length} VMs ${restart}`;
  return `${all.length === 1 ? "Its VM" : `All ${all.length} VMs`} ${restart}`;
}

function UnmanagedVms({ node }: { node: Node }): JSX.Element | null {
  // Polled, because unmanaged VMs cause no events.
  const foreign = useQuery<GetNodeResponse__Output>(`/nodes/${node.id}`, [PERIODIC, "vm.created"]).value.value?.node?.foreign ?? [];
  if (foreign.length === 0) return null;
  return (
    <section class="stack">
      <div>
        <h2>Unmanaged VMs</h2>
        <p class="soft">These libvirt VMs were created outside roost. Their memory counts as allocated, but roost does not manage them.</p>
      </div>
      <Table
        rows={foreign}
        error={null}
        rowKey={({ id }) => id}
        columns={[
          ["Name", ({ name }) => name],
          ["State", ({ running }) => <StatusBadge shape={running ? "run" : "off"}>{running ? "running" : "stopped"}</StatusBadge>],
          ["Memory", ({ memoryMib }) => formatMib(memoryMib), "n"],
        ]}
        actions={({ name }) => (
          <FormButton role="admin" form={(forms) => forms.adoptVm(node, name)}>
            Adopt VM
          </FormButton>
        )}
      />
    </section>
  );
}

function HostDetails({ node }: { node: Node }): JSX.Element {
  const whole = useQuery<GetNodeResponse__Output>(`/nodes/${node.id}`, ["node"]).value.value?.node;
  const rows: readonly (readonly [string, string])[] = [
    ["CPUs", `${node.cpus}${node.cpuModel === "" ? "" : `, ${node.cpuModel}`}`],
    ["CPU baseline", [whole?.cpuBaseline, whole?.cpuBaselineCost].filter(Boolean).join("; ")],
    ["Memory", `${formatMib(node.memoryMib)} (${formatMib(node.reserveMib)} reserved for the host)`],
    ["Role", formatRole(node)],
    ["Watchdog", node.guardian === "" ? "none" : node.guardian],
    ["Address", node.apiAddress],
    ["Version", node.version],
    ["Hypervisor", node.hypervisor && `${node.hypervisor}, ${node.hardwareAccelerated ? "" : "no "}hardware acceleration`],
    ...node.plugins.map(({ name, probe, cloud, schemes, problem }) => {
      const provides = [
        ...(probe ? ["Host probe"] : []),
        ...(cloud ? ["Cloud driver"] : []),
        ...schemes.map((scheme) => `Imports ${scheme}:// URLs`),
      ];
      return [`Plugin ${name}`, problem || provides.join(", ")] as const;
    }),
    ["Zone", node.zone],
    ["Labels", formatLabels(node).join(", ")],
    ["Edges", node.edges.join(", ")],
    ...node.pools.map(
      (pool) =>
        [
          `Pool ${pool.name}`,
          pool.available ? `${formatBytes(pool.freeBytes)} free of ${formatBytes(pool.totalBytes)}` : pool.problem,
        ] as const,
    ),
    ...(node.certificateExpiresAtMs === 0
      ? []
      : [
          [
            "Certificate",
            `expires in ${formatCount(Math.ceil((node.certificateExpiresAtMs - Date.now()) / DAY_MS), "day")}, renews automatically`,
          ] as const,
        ]),
  ];
  return (
    <section class="stack">
      <h2>Host details</h2>
      <dl>
        {rows.map(([name, value]) => (
          <DetailRow key={name} name={name} value={value || "–"} />
        ))}
      </dl>
    </section>
  );
}
