/** Collects what is on this node, for `roost doctor`. Each part is asked separately. So if one does not answer, the others are still shown. */
import { runsOnHost } from "../../hypervisor/drivers.ts";
import { asRoostError } from "../../base/errors.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import type { Driver } from "../../hypervisor/driver.ts";
import type { Inspection } from "../../model/health/doctor.ts";
import type { StoragePool } from "../../storage/pool.ts";
import type { Leftovers } from "../capture/leftovers.ts";
import type { Keeper } from "../keeper/client.ts";
import { toEdgeId } from "../../model/network/edge.ts";

export interface InspectDeps {
  nodeId: string;
  /** Null on a witness. */
  driver: Driver | null;
  /** Set if the hypervisor is known to be unresponsive, in which case it is not queried. */
  silence?: string | null;
  keeper: Pick<Keeper, "list">;
  pools: () => Promise<readonly StoragePool[]>;
  leftovers?: Pick<Leftovers, "list">;
}

const TIMEOUT_MS = 5_000;

/** @param onlyVmId check only this VM's disk files, and list no volumes */
export async function inspectNode(deps: InspectDeps, onlyVmId = ""): Promise<Inspection> {
  const { nodeId, driver, silence = null, keeper, pools } = deps;
  const isFull = onlyVmId === "";
  const sessions = driver?.sessions() ?? 0;
  const [domains, kept, stored, detached, leftovers] = await Promise.all([
    silence === null ? tryInspect([], "listing domains", () => listDomains(driver)) : { value: [], problem: silence },
    tryInspect([], "querying the keeper", async () => (await keeper.list()).vms.filter(({ vmId }) => toEdgeId(vmId) === null)),
    tryInspect({ volumes: [], missingPools: [] }, "listing volumes", async () => listVolumes(isFull ? await pools() : [])),
    tryInspect([], "checking disk files", () => listDetachedDisks(silence === null ? driver : null, onlyVmId)),
    tryInspect([], "checking for leftovers", async () => (isFull ? ((await deps.leftovers?.list()) ?? []) : [])),
  ]);
  return {
    nodeId,
    domains: domains.value.map(({ vmId, generation, name, state }) => ({ vmId, generation, name, state })),
    hypervisorProblem: domains.problem,
    registrations: kept.value.map(({ vmId, generation, phase }) => ({ vmId, generation, phase })),
    keeperProblem: kept.problem,
    ...stored.value,
    detachedDisks: detached.value,
    leftovers: leftovers.value,
    sessions,
  };
}

async function tryInspect<T>(otherwise: T, what: string, work: () => Promise<T>): Promise<{ value: T; problem: string }> {
  try {
    return { value: await withTimeout(work(), TIMEOUT_MS, what), problem: "" };
  } catch (thrown) {
    return { value: otherwise, problem: asRoostError(thrown).message };
  }
}

async function listDomains(driver: Driver | null) {
  if (driver === null) return [];
  const session = await driver.login();
  try {
    return await session.list();
  } finally {
    await session.logout();
  }
}

async function listDetachedDisks(driver: Driver | null, onlyVmId: string) {
  if (driver === null || !runsOnHost(driver.kind)) return [];
  const session = await driver.login();
  try {
    const domains = (await session.list()).filter(({ vmId }) => onlyVmId === "" || vmId === onlyVmId);
    const results = await Promise.allSettled(
      domains.map(async (domain) => ((await session.detachedDisks?.(domain)) ?? []).map((disk) => ({ ...disk, vmId: domain.vmId }))),
    );
    return results.flatMap((result) => (result.status === "fulfilled" ? result.value : []));
  } finally {
    await session.logout();
  }
}

async function listVolumes(pools: readonly StoragePool[]): Promise<Pick<Inspection, "volumes" | "missingPools">> {
  const volumes: Inspection["volumes"] = [];
  const missingPools: Inspection["missingPools"] = [];
  for (const storage of pools) {
    const status = await storage.status();
    if (!status.available) {
      missingPools.push(status);
      continue;
    }
    const listed = await tryInspect([], `listing pool ${storage.pool.name}`, () => storage.list());
    if (listed.problem !== "") missingPools.push({ ...status, available: false, problem: listed.problem });
    for (const { name, allocatedBytes, sizeBytes } of listed.value)
      volumes.push({ poolId: storage.pool.id, name, allocatedBytes, sizeBytes });
  }
  return { volumes, missingPools };
}
