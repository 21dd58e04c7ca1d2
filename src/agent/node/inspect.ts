/** Collects what is on this node, for `roost doctor`. Each part is asked separately. So if one does not answer, the others are still shown. */
import { deferAsync } from "../../base/defer.ts";
import { asRoostError } from "../../base/errors.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import type { Driver } from "../../hypervisor/driver.ts";
import type { FailedCheck, Inspection } from "../../model/health/doctor.ts";
import type { StoragePool, VolumeInfo } from "../../storage/pool.ts";
import type { Leftovers } from "../capture/leftovers.ts";
import type { Keeper } from "../keeper/client.ts";
import { toEdgeId } from "../../model/edge/edge.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { OutdatedNvram } from "./outdated-nvram.ts";
import type { PoolStatus } from "../../model/node/node.ts";

export interface InspectDeps {
  nodeId: string;
  /** Null on a witness. */
  driver: Driver | null;
  /** Set if the hypervisor is known to be unresponsive, in which case it is not queried. */
  silence?: string | null;
  /** The VMs that this node has a claim on. */
  listVms: () => Vm[];
  keeper: Pick<Keeper, "list">;
  pools: () => Promise<readonly StoragePool[]>;
  leftovers?: Pick<Leftovers, "list">;
  outdatedNvram?: Pick<OutdatedNvram, "list">;
  /** Absent if they are not wanted. */
  host?: { [Part in "hostFindings" | "applied"]: () => Promise<NonNullable<Inspection[Part]>> };
}

/** For each part. */
export const INSPECT_TIMEOUT_MS = 5_000;
/** Outside jobs, the agent opens sessions too, but only briefly, as to measure usage. */
const LEAKED_SESSION_MS = 60_000;
const POOL_TIMEOUT_MS = 4_500;

/** @param onlyVmId check only this VM's disk files */
export async function inspectNode(deps: InspectDeps, onlyVmId = "", timeoutMs = INSPECT_TIMEOUT_MS): Promise<Inspection> {
  const { nodeId, driver, silence = null, keeper, pools } = deps;
  const sessions = driver?.sessions(LEAKED_SESSION_MS) ?? 0;
  const unchecked: FailedCheck[] = [];
  const check = async <T>(otherwise: T, what: string, work: () => Promise<T>, part?: string): Promise<T> => {
    const { value, ...failure } = await tryInspect(otherwise, `checking ${what}`, work, timeoutMs);
    if (failure.problem !== "") unchecked.push({ what, ...failure, ...(part && { part }) });
    return value;
  };
  const unlessOneVm = <T>(otherwise: T, work: () => Promise<T>) => (onlyVmId === "" ? work : () => Promise.resolve(otherwise));
  const noVolumes = { listedPoolIds: [], volumes: [], missingPools: [] };
  const [domains, kept, stored, detachedDisks, leftovers, hostFindings, applied, outdatedNvram] = await Promise.all([
    silence === null
      ? tryInspect(
          [],
          "listing domains",
          unlessOneVm([], () => listDomains(driver)),
        )
      : { value: [], problem: silence },
    tryInspect(
      [],
      "querying the keeper",
      unlessOneVm([], async () => (await keeper.list()).vms.filter(({ vmId }) => toEdgeId(vmId) === null)),
    ),
    check(
      noVolumes,
      "the volumes",
      unlessOneVm(noVolumes, async () => listVolumes(await pools(), unchecked)),
    ),
    check([], "the open disk files", () => listDetachedDisks(deps, onlyVmId, unchecked)),
    check(
      [],
      "the leftovers of captures",
      unlessOneVm([], async () => (await deps.leftovers?.list(unchecked)) ?? []),
    ),
    check([], "the host", async () => (await deps.host?.hostFindings()) ?? [], "host"),
    check([], "the firewalls and edges", async () => (await deps.host?.applied()) ?? [], "applied"),
    check(
      [],
      "the Secure Boot certificates",
      unlessOneVm([], async () => (await deps.outdatedNvram?.list(unchecked)) ?? []),
      "certificates",
    ),
  ]);
  return {
    nodeId,
    domains: domains.value.map(({ vmId, generation, name, state }) => ({ vmId, generation, name, state })),
    hypervisorProblem: domains.problem,
    registrations: kept.value.map(({ vmId, generation, phase }) => ({ vmId, generation, phase })),
    keeperProblem: kept.problem,
    ...stored,
    detachedDisks,
    leftovers,
    hostFindings,
    applied,
    outdatedNvram,
    unchecked: [...unchecked],
    sessions,
  };
}

async function tryInspect<T>(
  otherwise: T,
  what: string,
  work: () => Promise<T>,
  timeoutMs = INSPECT_TIMEOUT_MS,
): Promise<{ value: T } & Failure> {
  try {
    return { value: await withTimeout(work(), timeoutMs, what), problem: "" };
  } catch (thrown) {
    return { value: otherwise, ...toFailure(thrown) };
  }
}

type Failure = Pick<FailedCheck, "problem" | "timedOut">;

function toFailure(thrown: unknown): Failure {
  const { fault, message } = asRoostError(thrown);
  return { problem: message, ...(fault.kind === "timeout" && { timedOut: true }) };
}

async function listDomains(driver: Driver | null) {
  if (driver === null) return [];
  const session = await driver.login();
  await using _ = deferAsync(() => session.logout());
  return await session.list();
}

/** A VM that cannot be checked is added to `unchecked`, and does not hide the results of the others. */
async function listDetachedDisks({ driver, listVms }: InspectDeps, onlyVmId: string, unchecked: FailedCheck[]) {
  const vms = listVms().filter(({ id }) => onlyVmId === "" || id === onlyVmId);
  const results = await Promise.all(
    vms.map(async ({ id: vmId, state, claim, definition, diskTrouble }) => {
      // Only a read shows that a block device has failed, and a paused guest does not read. It may hang, which must not delay stopping one VM.
      const probe = onlyVmId === "" && (diskTrouble?.cause === "io-error" || state === "paused");
      try {
        const disks = await driver?.detachedDisks?.({ vmId, generation: claim?.generation ?? 0 }, { probe });
        return (disks ?? []).map((disk) => ({ ...disk, vmId }));
      } catch (error) {
        unchecked.push({ what: `the open disk files of VM ${definition.name}`, ...toFailure(error) });
        return [];
      }
    }),
  );
  return results.flat();
}

async function findTruncated({ files, pool }: StoragePool, listed: readonly VolumeInfo[], unchecked: FailedCheck[]): Promise<string[]> {
  const names = listed.filter(({ name, format }) => format === "qcow2" || name.endsWith("-tpm.raw")).map(({ name }) => name);
  const what = `the length of the images in pool ${pool.name}`;
  const { value, problem } = await tryInspect(
    [],
    `checking ${what}`,
    async () => (await files?.listTruncated(names)) ?? [],
    INSPECT_TIMEOUT_MS / 2,
  );
  if (problem !== "") unchecked.push({ what, problem });
  return value;
}

async function listVolumes(
  pools: readonly StoragePool[],
  unchecked: FailedCheck[],
): Promise<Pick<Inspection, "listedPoolIds" | "volumes" | "missingPools">> {
  const listedPoolIds: string[] = [];
  const volumes: Inspection["volumes"] = [];
  const missingPools: Inspection["missingPools"] = [];
  // A pool that hangs must not hide the others.
  const found = await Promise.all(pools.map((storage) => listPool(storage, unchecked)));
  for (const { status, files } of found) {
    if (status.available) listedPoolIds.push(status.poolId);
    else missingPools.push(status);
    for (const file of files) volumes.push(file);
  }
  return { listedPoolIds, volumes, missingPools };
}

async function listPool(storage: StoragePool, unchecked: FailedCheck[]): Promise<{ status: PoolStatus; files: Inspection["volumes"] }> {
  const { id: poolId, name: pool } = storage.pool;
  const read = async (): Promise<{ status: PoolStatus; listed: VolumeInfo[] }> => {
    const status = await storage.status();
    return { status, listed: status.available ? await storage.list() : [] };
  };
  const { value, problem } = await tryInspect(null, `listing pool ${pool}`, read, POOL_TIMEOUT_MS);
  if (value === null) return { status: { poolId, available: false, problem, totalBytes: 0, freeBytes: 0 }, files: [] };
  const truncated = new Set(value.status.available ? await findTruncated(storage, value.listed, unchecked) : []);
  const files = value.listed.map(({ name, allocatedBytes, sizeBytes, format, isTruncated = truncated.has(name) }) => ({
    poolId,
    name,
    allocatedBytes,
    sizeBytes,
    format,
    isTruncated,
  }));
  return { status: value.status, files };
}
