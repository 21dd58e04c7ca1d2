/** The recommended migrations, the load of the nodes, and the predicted and real gains of past migrations. */
import type { JSX } from "preact";
import { capitalize } from "../../../base/text/words.ts";
import { formatMib } from "../../../base/units.ts";
import type * as Api from "../../../gen/roost/v1/scheduler.ts";
import { explainCosts } from "../../../model/disruption/cost.ts";
import { formatGain, formatPressureChange, summarizePlan } from "../../../model/placement/rebalance-text.ts";
import { PERIODIC, useQuery } from "../../client/store.ts";
import { DocsLink, EquivalentCommand, ErrorMessage, Prose, type Shape, Skeleton, StatusBadge } from "../../components/basics.tsx";
import { FormButton } from "../../components/form/button.tsx";
import { Table, Timestamp } from "../../components/table.tsx";

type Move = Api.RebalanceMove__Output;

const NODE_SHAPES = { ok: "run", overloaded: "wait", unknown: "off" } as const;
const MOVE_SHAPES: Readonly<Record<string, Shape>> = { done: "run", failed: "bad", skipped: "off" };

const MOVE_COLUMNS = [
  ["VM", ({ vm }: Move) => <a href={`/vms/${encodeURIComponent(vm)}`}>{vm}</a>],
  ["Migration", ({ from, to }: Move) => `${from} → ${to}`],
  ["Reason", ({ reason, detail }: Move) => (detail === "" ? reason : `${reason}; ${detail}`), "text lo"],
  ["Copies", ({ copyMib }: Move) => formatMib(copyMib), "n lo"],
  ["Predicted gain", ({ predictedGain }: Move) => formatGain(predictedGain), "n"],
] as const;

export function Rebalancing(): JSX.Element {
  const { value, error } = useQuery<Api.PlanRebalanceResponse__Output>("/rebalance", ["cluster", PERIODIC]).value;
  const history = useQuery<Api.ListRebalanceMovesResponse__Output>("/rebalance/moves", ["cluster.rebalance"]).value;
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what="Could not load the recommendations." error={error} />;
  const { mode, nodes } = value;
  const isRunning = history.value?.moves.some(({ state }) => state === "queued" || state === "migrating") === true;
  const steps = isRunning ? [] : value.steps;
  return (
    <>
      <div>
        <h1 aria-live="polite">{isRunning ? "The cluster is rebalancing" : summarizePlan(mode, steps.length, nodes)}.</h1>
        <p class="soft">
          The mode is <a href="/settings">{mode}</a>. A gain is the number of percentage points by which a migration lowers the overload of
          its two nodes. <DocsLink page="explanation/scheduler#rebalancing">How rebalancing decides</DocsLink>
        </p>
      </div>
      <Table rows={steps} rowKey={({ vm }) => vm} columns={MOVE_COLUMNS} />
      {explainCosts(steps.flatMap(({ costs }) => costs)).map((sentence) => (
        <p key={sentence}>
          <Prose text={`${sentence}.`} />
        </p>
      ))}
      {steps.length > 0 && (
        <div class="acts">
          <FormButton role="operator" kind="main" form={(forms) => forms.applyRebalance(steps)}>
            Apply recommendations
          </FormButton>
        </div>
      )}
      <section class="stack">
        <h2>Nodes</h2>
        <Table
          rows={nodes}
          rowKey={({ node }) => node}
          columns={[
            ["Node", ({ node }) => <a href={`/nodes/${encodeURIComponent(node)}`}>{node}</a>],
            ["Load", ({ state }) => <StatusBadge shape={NODE_SHAPES[state]}>{state === "ok" ? "OK" : capitalize(state)}</StatusBadge>],
            ["CPU", (node) => formatPressureChange(node, "cpuPercent"), "n"],
            ["Memory", (node) => formatPressureChange(node, "memoryPercent"), "n"],
          ]}
        />
      </section>
      <section class="stack">
        <h2>History</h2>
        {history.value?.moves.length === 0 && <p>Rebalancing has not migrated any VM yet.</p>}
        <Table
          rows={history.value?.moves}
          error={history.error}
          rowKey={({ number }) => String(number)}
          columns={[
            ["Time", ({ atMs }) => <Timestamp ms={atMs} />, "lo"],
            ...MOVE_COLUMNS,
            ["Real gain", ({ realGain }) => formatGain(realGain), "n"],
            ["State", ({ state }) => <StatusBadge shape={MOVE_SHAPES[state] ?? "go"}>{capitalize(state)}</StatusBadge>],
          ]}
        />
      </section>
      <EquivalentCommand texts={["roost cluster rebalance", "roost cluster rebalance --history"]} />
    </>
  );
}
