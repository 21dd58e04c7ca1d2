/** Pools, where the disks of VMs lie: how much room each node has in them, and what is wrong with them. */
import type { JSX } from "preact";
import type { Pool__Output, PoolOnNode__Output } from "../../../gen/roost/v1/pool.ts";
import type { ListPoolsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import { isNodeDown } from "../../view-models/node-state.ts";
import { FormButton, DeleteButton } from "../../components/form/button.tsx";
import { Skeleton, ErrorMessage, StatusBadge } from "../../components/basics.tsx";
import { nodes, useQuery } from "../../client/store.ts";
import { formatSize, pluralize, formatNames } from "../../format/text.ts";

/** What a node said before it fell silent does not hold any more. A shared pool does not need that node. */
function withoutStaleNodes(pool: Pool__Output): Pool__Output {
  const gone = new Set(nodes.value.filter(isNodeDown).map(({ name }) => name));
  const now = pool.nodes.flatMap((one) =>
    !gone.has(one.node) ? [one] : pool.shared ? [] : [{ ...one, available: false, problem: "its node does not answer" }],
  );
  return { ...pool, nodes: now.toSorted((a, b) => a.node.localeCompare(b.node, "en", { numeric: true })) };
}

export function Pools(): JSX.Element {
  const { value, error } = useQuery<ListPoolsResponse__Output>("/pools", ["pool", "node"]).value;
  const pools = value?.pools.map(withoutStaleNodes);
  const broken = pools?.filter((pool) => pool.nodes.some((node) => !node.available)) ?? [];
  return (
    <>
      <div class="head">
        <h1>
          {value === null
            ? "Storage"
            : value.pools.length === 0
              ? "There is no pool yet."
              : broken.length > 0
                ? `${formatNames(broken.map(({ name }) => name))} cannot be used everywhere.`
                : `${pluralize(value.pools.length, "pool")}, and ${value.pools.length === 1 ? "it" : "each"} can be used everywhere.`}
        </h1>
        <FormButton kind="main" role="admin" form={(forms) => forms.createResource("pool")}>
          Create pool
        </FormButton>
      </div>
      <ErrorMessage what="The pools could not be read." error={error} />
      {value === null && error === null && <Skeleton />}
      {pools?.map((pool) => (
        <PoolCard key={pool.id} pool={pool} />
      ))}
    </>
  );
}

const MAX_ROWS = 24;

function PoolCard({ pool }: { pool: Pool__Output }): JSX.Element {
  // All nodes see the same room of a shared pool.
  const working = pool.nodes.filter(({ available }) => available);
  const [first] = working;
  const alike =
    pool.shared && first !== undefined
      ? [{ ...first, node: working.length === pool.nodes.length ? "all nodes" : "all other nodes" }]
      : working;
  const all = [
    ...pool.nodes.filter(({ available }) => !available),
    ...(alike.length > MAX_ROWS ? alike.toSorted((a, b) => a.freeBytes - b.freeBytes) : alike),
  ];
  const rows = all.slice(0, MAX_ROWS);
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>{pool.name}</h2>
          <p class="soft">
            {pool.shared ? "The same on all nodes" : "Each node has its own"}: {pool.path || pool.driver}
          </p>
        </div>
        <DeleteButton what={`pool ${pool.name}`} role="admin" form={(forms) => forms.deleteResource("pool", pool)} />
      </div>
      {pool.findings.map((finding) => (
        <p key={finding.message} class="note">
          <b class="st wait">{finding.message}</b> {finding.hint}
        </p>
      ))}
      <table>
        <tbody>
          {rows.map((node) => (
            <SpaceBar key={node.node} pool={pool.name} node={node} />
          ))}
        </tbody>
      </table>
      {rows.length < all.length && <p class="soft">and {pluralize(all.length - rows.length, "more node")}, none of them with less room</p>}
    </section>
  );
}

function SpaceBar({ pool, node }: { pool: string; node: PoolOnNode__Output }): JSX.Element {
  return (
    <tr>
      <td class="clip">{node.node}</td>
      <td>
        {node.available ? (
          <StatusBadge shape="run">can be used</StatusBadge>
        ) : (
          <StatusBadge shape="bad">{node.problem || "is not there"}</StatusBadge>
        )}
      </td>
      <td class="n lo">
        {node.available && <meter aria-label={`Used on ${node.node}`} max={node.totalBytes} value={node.totalBytes - node.freeBytes} />}
      </td>
      <td class="n">
        {node.available ? (
          `${formatSize(node.freeBytes)} free of ${formatSize(node.totalBytes)}`
        ) : nodes.value.some((one) => one.name === node.node && !isNodeDown(one)) ? (
          <FormButton role="admin" form={(forms) => forms.takeOverPool(pool, node.node)}>
            Take over
          </FormButton>
        ) : (
          "–"
        )}
      </td>
      <td class="n lo soft">{node.promisedBytes > 0 && `${formatSize(node.promisedBytes)} promised to disks`}</td>
    </tr>
  );
}
