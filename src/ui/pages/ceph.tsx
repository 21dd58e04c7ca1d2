/** The cluster storage: its health, capacity and disks, or how to set it up. */
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import type { Storage__Output, StorageDisk__Output } from "../../gen/roost/v1/cluster_storage.ts";
import { formatRecovery } from "../../model/ceph/capacity.ts";
import { DEFAULT_REPLICAS } from "../../model/pool/storage-policy.ts";
import {
  EquivalentCommand,
  DetailRow,
  DocsLink,
  ErrorMessage,
  NodeName,
  Prose,
  type Shape,
  Skeleton,
  StatusBadge,
} from "../components/basics.tsx";
import { describeBytes, UsageMeter, useStorage } from "../components/charts/cluster-usage.tsx";
import { findingKey, FindingLine } from "../components/finding.tsx";
import { FormButton } from "../components/form/button.tsx";
import { Menu } from "../components/menu.tsx";
import { Table } from "../components/table.tsx";
import { TaskLine } from "../components/tasks.tsx";
import { formatNames } from "../format/text.ts";

export function ClusterStorage(): JSX.Element {
  const { value, error } = useStorage();
  if (value === null)
    return (
      <>
        <h1>Cluster storage</h1>
        {error === null ? <Skeleton /> : <ErrorMessage what="Could not load the cluster storage." error={error} />}
      </>
    );
  const { storage, hostCount } = value;
  if (storage === null) return <Introduction hostCount={hostCount} />;
  const { summary, findings, tasks, disks, replicas } = storage;
  const nodeCount = new Set(disks.map(({ node }) => node)).size;
  return (
    <>
      <div class="head">
        <div>
          <h1 aria-live="polite">{summary}.</h1>
          <p class="soft">
            {formatCount(disks.length, "disk")} on {formatCount(nodeCount, "node")}, with {replicas} replicas of each volume by default.
          </p>
        </div>
        <div class="acts">
          {mayNeedRecovery(storage) && (
            <FormButton role="admin" form={(forms) => forms.recoverStorage()}>
              Recover cluster storage
            </FormButton>
          )}
          <FormButton kind="main" role="admin" form={(forms) => forms.addStorageDisk()}>
            Add disk
          </FormButton>
        </div>
      </div>
      <Capacity storage={storage} />
      {findings.length + tasks.length > 0 && (
        <div class="two">
          {findings.length > 0 && (
            <section>
              <h2>Needs attention</h2>
              <ul class="list">
                {findings.map((finding) => (
                  <FindingLine key={findingKey(finding)} finding={finding} />
                ))}
              </ul>
            </section>
          )}
          {tasks.length > 0 && (
            <section>
              <h2>Running tasks</h2>
              <ul class="list">
                {tasks.map((task) => (
                  <TaskLine key={task.id} task={task} />
                ))}
              </ul>
            </section>
          )}
        </div>
      )}
      <section class="stack">
        <h2>Disks</h2>
        <DiskTable disks={disks} hasNodes />
      </section>
      <Details storage={storage} />
    </>
  );
}

function Introduction({ hostCount }: { hostCount: number }): JSX.Element {
  return (
    <div class="stack intro">
      <h1>The cluster storage is not set up.</h1>
      <p>
        It keeps {DEFAULT_REPLICAS} replicas of each VM disk on the hosts' own disks, so that VMs can fail over without a storage server.
        roost runs Ceph for you. <DocsLink page="explanation/storage">Which storage to choose</DocsLink>
      </p>
      {hostCount >= DEFAULT_REPLICAS ? (
        <>
          <p class="soft">You need an empty disk on at least three nodes. Nothing changes until you have reviewed the plan.</p>
          <div class="acts">
            <FormButton kind="main" role="admin" form={(forms) => forms.initStorage()}>
              Set up cluster storage
            </FormButton>
          </div>
          <EquivalentCommand texts={["roost storage init --dry-run"]} />
        </>
      ) : (
        <>
          <p class="soft">
            It needs three hosts, and this cluster has {hostCount}. Two hosts can use{" "}
            <DocsLink page="how-to/replicas">asynchronous replicas</DocsLink> instead.
          </p>
          <div class="acts">
            <FormButton kind="main" role="admin" form={(forms) => forms.addNode()}>
              Add node
            </FormButton>
          </div>
        </>
      )}
    </div>
  );
}

function Capacity({ storage }: { storage: Storage__Output }): JSX.Element {
  const { usedBytes, usableBytes, safeBytes, worstFailure, rawUsedBytes, rawBytes, recovery } = storage;
  const reserve = worstFailure && `, leaving space to heal if ${worstFailure} fails`;
  const title = recovery?.degraded === true ? "Recovery" : "Rebalancing";
  return (
    <section class="usage" aria-label="Capacity">
      <UsageMeter title="Usable capacity" used={usedBytes} total={usableBytes} describe={describeBytes} />
      <UsageMeter title="Safe capacity" used={usedBytes} total={safeBytes} describe={(...bytes) => describeBytes(...bytes) + reserve} />
      <UsageMeter title="Raw capacity" used={rawUsedBytes} total={rawBytes} describe={describeBytes} />
      {recovery !== null && (
        <div>
          <div class="head">
            <span>{title}</span>
            <b>{recovery.percent}%</b>
          </div>
          <progress aria-label={title} max={100} value={recovery.percent} />
          <span class="small">{formatRecovery(recovery)}</span>
        </div>
      )}
    </section>
  );
}

const DISK_SHAPES: Readonly<Record<StorageDisk__Output["state"], Shape>> = {
  adding: "go",
  up: "run",
  slow: "wait",
  down: "bad",
  out: "wait",
  draining: "go",
  removing: "go",
  unknown: "wait",
};

function DiskTable({ disks, hasNodes }: { disks: readonly StorageDisk__Output[]; hasNodes: boolean }): JSX.Element {
  return (
    <Table
      rows={disks}
      rowKey={({ id }) => id}
      {...(hasNodes && { searchTerms: ({ node, device, osd, state }: StorageDisk__Output) => [node, device, osd, state] })}
      columns={[
        ...(hasNodes ? [["Node", ({ node }: StorageDisk__Output) => <NodeName name={node} />] as const] : []),
        ["Disk", ({ device }) => <span title={device}>{device.replace("/dev/disk/by-id/", "") || "File"}</span>, hasNodes ? "lo" : ""],
        ["OSD", ({ osd }) => osd || "–", hasNodes ? "" : "lo"],
        ["State", (disk) => <DiskState disk={disk} />, "text"],
        ["SMART", ({ smart }) => (smart === "none" ? "–" : smart), "lo"],
        ["Used", (disk) => <DiskUsage disk={disk} />, "n lo"],
        ["Size", ({ sizeBytes }) => formatBytes(sizeBytes), "n lo"],
      ]}
      actions={(disk) => (
        <Menu label="Actions" subject={`${disk.osd || disk.device} on ${disk.node}`}>
          <FormButton role="admin" blocked={findRemovalBlocker(disk)} form={(forms) => forms.replaceStorageDisk(disk)}>
            Replace
          </FormButton>
          <FormButton role="admin" blocked={findRemovalBlocker(disk)} form={(forms) => forms.removeStorageDisk(disk)}>
            Remove
          </FormButton>
        </Menu>
      )}
    />
  );
}

/** A disk that has failed while it was draining can still be given up, and only the cluster knows whether it has. */
function findRemovalBlocker({ state }: StorageDisk__Output): string | null {
  return state === "removing" ? "the disk is already being removed" : null;
}

function DiskState({ disk: { state, problem } }: { disk: StorageDisk__Output }): JSX.Element {
  return (
    <>
      <StatusBadge shape={DISK_SHAPES[state]}>{state}</StatusBadge>
      {problem !== "" && (
        <span class="soft lo">
          {" · "}
          <Prose text={problem} period={false} />
        </span>
      )}
    </>
  );
}

/** Storage that only has warnings is working, so it needs a recovery only to adopt disks. */
function mayNeedRecovery({ health, findings }: Storage__Output): boolean {
  return health === "warning"
    ? findings.flatMap(({ remedies }) => remedies).some(({ command }) => command === "storage recover")
    : health !== "ok";
}

function DiskUsage({ disk: { node, osd, usedBytes, sizeBytes } }: { disk: StorageDisk__Output }): JSX.Element {
  if (sizeBytes === 0) return <>–</>;
  return (
    <>
      <meter aria-label={`Used on ${osd} of ${node}`} max={sizeBytes} value={usedBytes} />
      <span class="percent">{Math.round((100 * usedBytes) / sizeBytes)}%</span>
    </>
  );
}

function Details({ storage: { pool, network, monitors, versions, fsid, keyNotes, trial } }: { storage: Storage__Output }): JSX.Element {
  const list = (state: string): string[] => monitors.filter((monitor) => monitor.state === state).map(({ node }) => node);
  const up = list("up");
  const others = Object.entries({ down: "out of quorum", unknown: "unknown" }).flatMap(([state, label]) =>
    list(state).length === 0 ? [] : `${formatNames(list(state), 7)} ${label}`,
  );
  return (
    <section class="stack">
      <h2>Details</h2>
      <dl>
        <DetailRow name="Pool" value={<a href="/pools">{pool}</a>} />
        <DetailRow name="Network" value={network || "Shared with the cluster network"} />
        <DetailRow
          name="Monitors"
          value={
            <>
              {up.length > 0 && `${formatNames(up, 7)} in quorum${others.length > 0 ? ", " : ""}`}
              {others.length > 0 && <span class="wait">{others.join(", ")}</span>}
            </>
          }
        />
        {keyNotes.length > 0 && <DetailRow name="Keys" value={<Prose text={keyNotes.join("; ")} />} />}
        <DetailRow name="Ceph version" value={versions.join(", ") || "–"} />
        <DetailRow name="Ceph cluster ID" value={fsid} />
        {trial && <DetailRow name="Profile" value="Trial, with small caches" />}
      </dl>
      <div class="acts">
        <FormButton role="admin" form={(forms) => forms.rotateStorageKeys()}>
          Rotate keys
        </FormButton>
        <FormButton role="admin" form={(forms) => forms.deleteStorage()}>
          Delete cluster storage
        </FormButton>
      </div>
    </section>
  );
}

/** A section of a node's page. */
export function NodeStorageDisks({ node }: { node: string }): JSX.Element | null {
  const disks = useStorage().value?.storage?.disks.filter((disk) => disk.node === node);
  if (disks === undefined) return null;
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>Storage disks</h2>
          <p class="soft">
            This node contributes {disks.length === 0 ? "no disks" : formatCount(disks.length, "disk")} to the{" "}
            <a href="/cluster-storage">cluster storage</a>.
          </p>
        </div>
        <FormButton role="admin" form={(forms) => forms.addStorageDisk(node)}>
          Add disk
        </FormButton>
      </div>
      <DiskTable disks={disks} hasNodes={false} />
    </section>
  );
}
