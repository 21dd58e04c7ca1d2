/** All nodes: what each is doing, what it holds, and what its death would do. */
import type { JSX } from "preact";
import { singleNodeScenarios, type Forecast, scenarioName, MAX_FORECASTS, useForecasts } from "../../view-models/forecasts.ts";
import { isNodeDown, nodeBadge, formatRole } from "../../view-models/node-state.ts";
import { FormButton } from "../../components/form/button.tsx";
import { StatusBadge } from "../../components/basics.tsx";
import { Filter, filter, matches } from "../../components/filter.tsx";
import { VirtualRows } from "../../components/virtual-table.tsx";
import { capacityMib, freeMemoryMib, sizeStyle } from "../../view-models/sizes.ts";
import { cluster, hasQuorum, type Node, nodes } from "../../client/store.ts";
import { pluralize, formatNumber, formatNames, formatFree, formatSeconds } from "../../format/text.ts";

const FILTER_THRESHOLD = 10;

function searchTerms(node: Node): string[] {
  const labels = Object.entries(node.labels).map(([key, value]) => `${key}=${value}`);
  return [node.name, nodeBadge(node).word, formatRole(node), `zone:${node.zone}`, node.apiAddress, ...labels];
}

export function NodeList(): JSX.Element {
  const all = nodes.value;
  const isQuiet = (node: Node): number => Number(nodeBadge(node).shape === "run");
  const shown = (filter.value === "" ? all : all.filter((node) => matches(searchTerms(node)))).toSorted((a, b) => isQuiet(a) - isQuiet(b));
  const hasFates = shown.length <= MAX_FORECASTS;
  const living = shown.filter((node) => !isNodeDown(node)).map(({ name }) => name);
  const forecasts = useForecasts(all.length <= MAX_FORECASTS ? "" : hasFates ? singleNodeScenarios(...living) : null).value;
  const fates = new Map(forecasts?.map((forecast) => [scenarioName(forecast), forecast]));
  const voters = all.filter((node) => formatRole(node) !== "does not vote").length;
  const others = all.filter((node) => node.state !== "ready");
  const largest = Math.max(1, ...all.map(capacityMib));
  const hasZones = all.some(({ zone }) => zone !== "");
  return (
    <>
      <div class="head">
        <div>
          <h1 aria-live="polite">
            {others.length === 0
              ? `${all.length === 1 ? "The node is" : `All ${formatNumber(all.length)} nodes are`} ready.`
              : `${formatNames(others.map(({ name }) => name))} ${others.length === 1 ? "is" : "are"} not ready.`}
          </h1>
          <p class="soft">
            {voters === 1 ? "1 node votes" : `${voters} nodes vote`}.
            {!hasFates && ` Filter for ${MAX_FORECASTS} nodes or fewer to see what the death of each would do.`}
          </p>
        </div>
        <FormButton kind="main" role="admin" form={(forms) => forms.addNode()}>
          Add a node
        </FormButton>
      </div>
      <div class="stack">
        {(all.length >= FILTER_THRESHOLD || filter.value !== "") && <Filter by="a name, silent, zone:a, rack=7" />}
        {shown.length === 0 ? (
          <p>
            No node matches <code>{filter.value}</code>. <a href="/nodes">Show all {all.length}</a>
          </p>
        ) : (
          <VirtualRows
            label="Nodes"
            kind="nodes"
            items={shown}

            head={
              <tr>
                <th>Node</th>
                <th class="state">State</th>
                {hasZones && <th class="zone lo">Zone</th>}
                <th class="role lo">Role</th>
                <th class="cpus n">VMs</th>
                <th class="used lo">Memory</th>
                <th class="memory n">Free</th>
                {hasFates && <th class="fate lo">If it died now</th>}
              </tr>
            }
            row={(node, i) => (
              <tr key={node.id} class="line" aria-rowindex={i + 1}>
                <td class="clip">
                  <a href={`/nodes/${encodeURIComponent(node.name)}`} title={node.name}>
                    {node.name}
                  </a>
                </td>
                <td class="clip">
                  <StatusBadge shape={nodeBadge(node).shape}>{nodeBadge(node).word}</StatusBadge>
                </td>
                {hasZones && <td class="clip lo">{node.zone || "–"}</td>}
                <td class="clip lo">{formatRole(node)}</td>
                <td class="n">{node.vms}</td>
                <td class="used lo">
                  <div class="bar" style={sizeStyle({ "--max": largest, "--of": Math.max(1, capacityMib(node)) })}>
                    <span class="old" style={sizeStyle({ "--m": node.memoryUsedMib })} />
                  </div>
                </td>
                <td class="n" title={`of ${formatFree(capacityMib(node))}`}>
                  {isNodeDown(node) ? "–" : formatFree(freeMemoryMib(node))}
                </td>
                {hasFates && <td class="fate clip lo">{renderForecast(hasQuorum.value ? fates.get(node.name) : undefined)}</td>}
              </tr>
            )}
          />
        )}
      </div>
      {cluster.value !== null && cluster.value.alarms.length > 0 && (
        <section>
          <h2>Needs a hand</h2>
          <ul class="list">
            {cluster.value.alarms.map((alarm) => (
              <li key={alarm}>{alarm}</li>
            ))}
          </ul>
        </section>
      )}
    </>
  );
}

function renderForecast(forecast: Forecast | undefined): JSX.Element | string {
  if (forecast === undefined) return "–";
  const { quorum, vms, recoveredCount, budgetMs } = forecast;
  if (!quorum) return <StatusBadge shape="bad">no majority is left</StatusBadge>;
  if (vms.length === 0) return "nothing runs there";
  const down = vms.length - recoveredCount;
  if (down === 0) return `${vms.length === 1 ? "its VM runs" : `all ${vms.length} VMs run`} again within ${formatSeconds(budgetMs)}`;
  return <StatusBadge shape="wait">{`${down} of ${pluralize(vms.length, "VM")} would not run again`}</StatusBadge>;
}
