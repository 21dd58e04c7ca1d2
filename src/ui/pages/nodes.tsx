/** All nodes: what each is doing, what it holds, and what its death would do. */
import type { JSX } from "preact";
import { eachOf, type Forecast, lossName, MOST_FORECASTS, useForecasts } from "../losses.ts";
import { isGone, lookOfNode, roleOf } from "../node-state.ts";
import { Ask } from "../parts/ask.tsx";
import { State } from "../parts/basics.tsx";
import { Filter, filter, matches } from "../parts/filter.tsx";
import { Rows } from "../parts/rows.tsx";
import { capacityOf, freeOf, sizes } from "../sizes.ts";
import { cluster, hasQuorum, type Node, nodes } from "../store.ts";
import { count, figure, names, room, seconds } from "../text.ts";

const FILTERED_FROM = 10;

function textsOf(node: Node): string[] {
  const labels = Object.entries(node.labels).map(([key, value]) => `${key}=${value}`);
  return [node.name, lookOfNode(node).word, roleOf(node), `zone:${node.zone}`, node.apiAddress, ...labels];
}

export function NodeList(): JSX.Element {
  const all = nodes.value;
  const isQuiet = (node: Node): number => Number(lookOfNode(node).shape === "run");
  const shown = (filter.value === "" ? all : all.filter((node) => matches(textsOf(node)))).toSorted((a, b) => isQuiet(a) - isQuiet(b));
  const hasFates = shown.length <= MOST_FORECASTS;
  const living = shown.filter((node) => !isGone(node)).map(({ name }) => name);
  const forecasts = useForecasts(all.length <= MOST_FORECASTS ? "" : hasFates ? eachOf(...living) : null).value;
  const fates = new Map(forecasts?.map((forecast) => [lossName(forecast), forecast]));
  const voters = all.filter((node) => roleOf(node) !== "does not vote").length;
  const others = all.filter((node) => node.state !== "ready");
  const largest = Math.max(1, ...all.map(capacityOf));
  const hasZones = all.some(({ zone }) => zone !== "");
  return (
    <>
      <div class="head">
        <div>
          <h1 aria-live="polite">
            {others.length === 0
              ? `${all.length === 1 ? "The node is" : `All ${figure(all.length)} nodes are`} ready.`
              : `${names(others.map(({ name }) => name))} ${others.length === 1 ? "is" : "are"} not ready.`}
          </h1>
          <p class="soft">
            {voters === 1 ? "1 node votes" : `${voters} nodes vote`}.
            {!hasFates && ` Filter for ${MOST_FORECASTS} nodes or fewer to see what the death of each would do.`}
          </p>
        </div>
        <Ask kind="main" role="admin" form={(forms) => forms.addNode()}>
          Add a node
        </Ask>
      </div>
      <div class="stack">
        {(all.length >= FILTERED_FROM || filter.value !== "") && <Filter by="a name, silent, zone:a, rack=7" />}
        {shown.length === 0 ? (
          <p>
            No node matches <code>{filter.value}</code>. <a href="/nodes">Show all {all.length}</a>
          </p>
        ) : (
          <Rows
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
                  <State shape={lookOfNode(node).shape}>{lookOfNode(node).word}</State>
                </td>
                {hasZones && <td class="clip lo">{node.zone || "–"}</td>}
                <td class="clip lo">{roleOf(node)}</td>
                <td class="n">{node.vms}</td>
                <td class="used lo">
                  <div class="bar" style={sizes({ "--max": largest, "--of": Math.max(1, capacityOf(node)) })}>
                    <span class="old" style={sizes({ "--m": node.memoryUsedMib })} />
                  </div>
                </td>
                <td class="n" title={`of ${room(capacityOf(node))}`}>
                  {isGone(node) ? "–" : room(freeOf(node))}
                </td>
                {hasFates && <td class="fate clip lo">{fate(hasQuorum.value ? fates.get(node.name) : undefined)}</td>}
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

function fate(forecast: Forecast | undefined): JSX.Element | string {
  if (forecast === undefined) return "–";
  const { quorum, vms, recoveredCount: recovers, budgetMs } = forecast;
  if (!quorum) return <State shape="bad">no majority is left</State>;
  if (vms.length === 0) return "nothing runs there";
  const down = vms.length - recovers;
  if (down === 0) return `${vms.length === 1 ? "its VM runs" : `all ${vms.length} VMs run`} again within ${seconds(budgetMs)}`;
  return <State shape="wait">{`${down} of ${count(vms.length, "VM")} would not run again`}</State>;
}
