/** All nodes: what each is doing, what it holds, and what its death would do. */
import type { JSX } from "preact";
import type { ForecastHaResponse__Output, HaForecast__Output } from "../../gen/roost/v1/ha.ts";
import { Ask } from "../parts/ask.tsx";
import { State } from "../parts/basics.tsx";
import { isGone, lookOfNode, roleOf } from "../node-state.ts";
import { capacityOf, freeOf } from "../sizes.ts";
import { cluster, hasQuorum, type Node, nodes, useReading } from "../store.ts";
import { count, names, room, seconds } from "../text.ts";

export function NodeList(): JSX.Element {
  const forecasts = useReading<ForecastHaResponse__Output>("/ha/forecast", ["node", "vm", "cluster.setting"]).value.value?.forecasts ?? [];
  const alone = new Map(forecasts.filter(({ lost }) => lost.length === 1).map((forecast) => [forecast.lost[0], forecast]));
  const voters = nodes.value.filter((node) => roleOf(node) !== "does not vote").length;
  const others = nodes.value.filter((node) => node.state !== "ready");
  return (
    <>
      <div class="head">
        <div>
          <h1 aria-live="polite">
            {others.length === 0
              ? `${nodes.value.length === 1 ? "The node is" : `All ${nodes.value.length} nodes are`} ready.`
              : `${names(others.map(({ name }) => name))} ${others.length === 1 ? "is" : "are"} not ready.`}
          </h1>
          <p class="soft">{voters === 1 ? "1 node votes" : `${voters} nodes vote`}.</p>
        </div>
        <Ask kind="main" role="admin" form={(forms) => forms.addNode()}>
          Add a node
        </Ask>
      </div>
      <table>
        <thead>
          <tr>
            <th>Node</th>
            <th>State</th>
            <th class="lo">Role</th>
            <th class="n">VMs</th>
            <th class="n">Free</th>
            <th class="lo">If it died now</th>
          </tr>
        </thead>
        <tbody>
          {nodes.value.map((node) => (
            <Row key={node.id} node={node} forecast={alone.get(node.name)} />
          ))}
        </tbody>
      </table>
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

function Row({ node, forecast }: { node: Node; forecast: HaForecast__Output | undefined }): JSX.Element {
  const { shape, word } = lookOfNode(node);
  return (
    <tr>
      <td class="clip">
        <a href={`/nodes/${encodeURIComponent(node.name)}`} title={node.name}>
          {node.name}
        </a>
      </td>
      <td>
        <State shape={shape}>{word}</State>
      </td>
      <td class="lo">{roleOf(node)}</td>
      <td class="n">{node.vms}</td>
      <td class="n" title={`of ${room(capacityOf(node))}`}>
        {isGone(node) ? "–" : room(freeOf(node))}
      </td>
      <td class="lo">{forecast === undefined || !hasQuorum.value ? "–" : fate(forecast)}</td>
    </tr>
  );
}

function fate({ quorum, vms, recovers, budgetMs }: HaForecast__Output): JSX.Element | string {
  if (!quorum) return <State shape="bad">no majority is left</State>;
  if (vms.length === 0) return "nothing runs there";
  const down = vms.length - recovers;
  if (down === 0) return `${vms.length === 1 ? "its VM runs" : `all ${vms.length} VMs run`} again within ${seconds(budgetMs)}`;
  return (
    <State shape="wait">{`${down} of ${count(vms.length, "VM")} ${down === 1 ? "does" : "do"} not run again by ${down === 1 ? "itself" : "themselves"}`}</State>
  );
}
