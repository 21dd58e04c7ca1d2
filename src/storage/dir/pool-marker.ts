/**
 * The marker file in a pool's directory. It distinguishes this directory from an empty mount point, from another pool, and, for shared
 * pools, from a directory with the same name on another file system.
 */
import { join } from "node:path";
import { nullIfMissing } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { readFile } from "../../base/files/no-follow.ts";
import { parseJsonFields } from "../../base/text/input-shape.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { HEADER_NAME } from "../../model/recovery/records.ts";
import { checkOwner, formatTakeOverCommand, isTakeOverAllowed, type OwnerContext, type OwnerProblem } from "../ownership.ts";
import type { OpenOptions } from "../pool.ts";
import { MAX_RECORD_BYTES } from "../records.ts";
import { errorCode } from "./errors.ts";
import { writeAtomically } from "./atomic-files.ts";
import { RECORDS_NAME } from "./records.ts";

export const MARKER_NAME = ".roost-pool";

/** A pool whose driver was given a directory. */
export type PoolWithPath = Pool & { path: string };

interface Marker {
  poolId: string;
  shared: boolean;
  /** The node to which the directory belongs, if the pool is not shared. */
  nodeId?: string;
}

/** Null if the directory belongs to this pool. */
export async function checkMarker(pool: PoolWithPath, viewer: OwnerContext): Promise<OwnerProblem | null> {
  const takeOver = formatTakeOverCommand(pool, viewer);
  let text: string;
  try {
    text = (await readFile(join(pool.path, MARKER_NAME))).toString();
  } catch (error) {
    if (errorCode(error) !== "ENOENT") throw error;
    const question = pool.shared
      ? "check that it is mounted on this node and that all nodes see the same directory"
      : `check that its disk is mounted; if the disk is new, run \`${takeOver}\``;
    return { use: "none", isUnmarked: true, text: `${pool.path} has no marker file for pool ${JSON.stringify(pool.name)}; ${question}` };
  }
  const marker = parseMarker(text);
  if (marker === null)
    return { use: "none", text: `${join(pool.path, MARKER_NAME)} is damaged; if this is the right directory, run \`${takeOver}\`` };
  if (marker.poolId === pool.id && marker.shared !== pool.shared) {
    return {
      use: "active",
      text: `${pool.path} was created as a ${marker.shared ? "shared" : "local"} pool, but ${JSON.stringify(pool.name)} is now ${pool.shared ? "shared" : "local"}`,
    };
  }
  const problem = checkOwner(pool, marker, viewer, pool.path);
  const clusterId = problem?.use === "none" && marker.poolId !== pool.id ? await findOtherClusterId(pool, viewer) : null;
  if (clusterId === null) return problem;
  return {
    use: "unknown",
    evidence: clusterId,
    hasRecords: true,
    text: `${pool.path} belongs to another cluster (ID ${clusterId}); if all of its hosts are off, run \`${takeOver}\``,
  };
}

/** Only the records tell another cluster's directory from that of a deleted pool. */
async function findOtherClusterId({ path }: PoolWithPath, viewer: OwnerContext): Promise<string | null> {
  const header = await nullIfMissing(readFile(join(path, RECORDS_NAME, HEADER_NAME), MAX_RECORD_BYTES)).catch(ignore("denied", null));
  const { clusterId } = parseJsonFields(header?.toString() ?? "");
  const isValid = typeof clusterId === "string" && /^[\w-]{1,64}$/.test(clusterId);
  return isValid && viewer.clusterId !== undefined && clusterId !== viewer.clusterId ? clusterId : null;
}

/** Marks the directory for this pool unless it is already marked. `checkMarker` then tells who owns it. */
export async function writeMarker(pool: PoolWithPath, nodeId: string): Promise<void> {
  await writeAtomically(join(pool.path, MARKER_NAME), formatMarker(pool, nodeId), nodeId);
}

/** Gives the directory with its contents to this pool, unless a known node or pool uses it. */
export async function takeOver(pool: PoolWithPath, viewer: OwnerContext & Pick<OpenOptions, "acceptedEvidence">): Promise<void> {
  const problem = await checkMarker(pool, viewer);
  if (isTakeOverAllowed(problem, viewer) || (problem?.use === "unknown" && problem.evidence === viewer.acceptedEvidence))
    await writeAtomically(join(pool.path, MARKER_NAME), formatMarker(pool, viewer.nodeId), viewer.nodeId, { replace: true });
}

function formatMarker(pool: PoolWithPath, nodeId: string): string {
  const marker: Marker = pool.shared ? { poolId: pool.id, shared: true } : { poolId: pool.id, shared: false, nodeId };
  return `${JSON.stringify(marker)}\n`;
}

function parseMarker(text: string): Marker | null {
  const { poolId, shared, nodeId } = parseJsonFields(text);
  if (typeof poolId !== "string" || typeof shared !== "boolean") return null;
  return typeof nodeId === "string" ? { poolId, shared, nodeId } : { poolId, shared };
}
