/** Storage pools, with their free space and problems on each node. */
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import type { Pool__Output, PoolOnNode__Output } from "../../gen/roost/v1/pool.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { getPoolSource } from "../../model/pool/pool.ts";
import { isNodeDown } from "../view-models/node-state.ts";
import { FormButton, DeleteButton } from "../components/form/button.tsx";
import { Skeleton, ErrorMessage, Prose, StatusBadge } from "../components/basics.tsx";
import { canViewCluster, nodes, useQuery } from "../client/store.ts";
import { formatNames } from "../format/text.ts";

/** A shared pool does not depend on a node that is down. */
function withoutStaleNodes(pool: Pool__Output): Pool__Output {
  const gone = new Set(nodes.value.filter(isNodeDown).map(({ name }) => name));
  const now = pool.nodes.filter(({ node }) => !pool.shared || !gone.has(node));
  return { ...pool, nodes: now.toSorted((a, b) => a.node.localeCompare(b.node, "en", { numeric: true })) };
}

function summarize(pools: readonly Pool__Output[]): string {
  if (pools.length === 0) return "No storage pools yet.";
  const broken = pools.filter((pool) => pool.nodes.some((node) => !node.available)).map(({ name }) => name);
  if (broken.length > 0) return `${formatNames(broken)} ${broken.length === 1 ? "is" : "are"} unavailable on some nodes.`;
  const warnings = pools.flatMap(({ findings }) => findings).length;
  return `${formatCount(pools.length, "pool is", "pools are")} available on all nodes${warnings > 0 ? `, with ${formatCount(warnings, "warning")}` : ""}.`;
}

export function Pools(): JSX.Element {
  const { value, error } = useQuery<ListPoolsResponse__Output>("/pools", ["pool", "node"]).value;
  const pools = value?.pools.map(withoutStaleNodes);
  return (
    <>
      <div class="head">
        <h1>{pools === undefined ? "Storage" : summarize(pools)}</h1>
        <FormButton kind="main" role="admin" form={(forms) => forms.createPool()}>
          Create pool
        </FormButton>
      </div>
      <ErrorMessage what="Could not load the pools." error={error} />
      {value === null && error === null && <Skeleton />}
      {canViewCluster() && nodes.value.length > 1 && pools?.some(({ shared }) => shared) === false && (
        <p class="soft">
          No pool survives a node failure, so VMs cannot fail over. <a href="/cluster-storage">Set up the cluster storage</a> to replicate
          their disks.
        </p>
      )}
      {pools?.map((pool) => (
        <PoolCard key={pool.id} pool={pool} />
      ))}
    </>
  );
}

function describeReach({ shared, allowedNodes }: Pool__Output): string {
  if (allowedNodes.length === 0) return shared ? "Shared by all nodes" : "Local to each node";
  return `${shared ? "Shared by" : "Local, and only on"} ${formatNames(allowedNodes)}`;
}

const MAX_ROWS = 24;

function PoolCard({ pool }: { pool: Pool__Output }): JSX.Element {
  // A shared pool has the same free space on every node.
  const working = pool.nodes.filter(({ available }) => available);
  const [first] = working;
  const alike =
    pool.shared && pool.allowedNodes.length === 0 && first !== undefined
      ? [{ ...first, node: working.length === pool.nodes.length ? "all nodes" : "all other nodes" }]
      : working;
  const all = [
    ...pool.nodes.filter(({ available }) => !available),
    ...(alike.length > MAX_ROWS ? alike.toSorted((a, b) => a.freeBytes - b.freeBytes) : alike),
  ];
  const source = getPoolSource({ ...pool, kind: pool.driver });
  const rows = all.slice(0, MAX_ROWS);
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>
            <a href={`/resources/pool/${pool.name}`}>{pool.name}</a>
          </h2>
          <p class="soft">
            {describeReach(pool)} ·{" "}
            {pool.managed ? "replicated on the hosts' own disks" : pool.path || `${pool.driver} driver${source ? ` on ${source}` : ""}`}
          </p>
        </div>
        {!pool.managed && (
          <div class="acts">
            {getPoolDriver({ kind: pool.driver }).findsOtherPools && pool.findings.length > 0 && (
              <FormButton role="admin" form={(forms) => forms.takeOverPool(pool, "")}>
                Take over<span class="hear"> pool {pool.name}</span>
              </FormButton>
            )}
            <DeleteButton what={`pool ${pool.name}`} role="admin" form={(forms) => forms.deleteResource("pool", pool)} />
          </div>
        )}
        {pool.managed && canViewCluster() && (
          <a class="btn" href="/cluster-storage">
            View cluster storage
          </a>
        )}
      </div>
      {pool.findings.map((finding) => (
        <p key={finding.message} class="note">
          <b class="st wait">Warning:</b> <Prose text={`Pool ${pool.name} ${finding.message}`} /> <Prose text={finding.hint} />
        </p>
      ))}
      <table>
        <tbody>
          {rows.map((node) => (
            <SpaceBar key={node.node} pool={pool} node={node} />
          ))}
        </tbody>
      </table>
      {rows.length < all.length && (
        <p class="soft">Not shown: {formatCount(all.length - rows.length, "node")} with at least as much free space.</p>
      )}
    </section>
  );
}

function formatUsage({ promisedBytes, snapshotBytes, scratchBytes }: PoolOnNode__Output): string {
  const parts = { provisioned: promisedBytes, "in snapshots": snapshotBytes, "of scratch space": scratchBytes };
  return Object.entries(parts)
    .flatMap(([label, bytes]) => (bytes > 0 ? `${formatBytes(bytes)} ${label}` : []))
    .join(" · ");
}

function SpaceBar({ pool, node }: { pool: Pool__Output; node: PoolOnNode__Output }): JSX.Element {
  return (
    <tr>
      <td class="clip">{node.node}</td>
      <td>
        {node.available ? (
          <StatusBadge shape="run">available</StatusBadge>
        ) : (
          <StatusBadge shape="bad">
            <Prose text={node.problem || "unavailable"} period={false} />
          </StatusBadge>
        )}
      </td>
      <td class="n lo">
        {node.available && <meter aria-label={`Used on ${node.node}`} max={node.totalBytes} value={node.totalBytes - node.freeBytes} />}
      </td>
      <td class="n">
        {node.available ? (
          `${formatBytes(node.freeBytes)} free of ${formatBytes(node.totalBytes)}`
        ) : !pool.managed && nodes.value.some((one) => one.name === node.node && !isNodeDown(one)) ? (
          <FormButton role="admin" form={(forms) => forms.takeOverPool(pool, node.node)}>
            Take over
          </FormButton>
        ) : (
          "–"
        )}
      </td>
      <td class="n lo soft">{formatUsage(node)}</td>
    </tr>
  );
}
