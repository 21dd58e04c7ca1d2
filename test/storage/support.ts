/** Helpers of the storage tests. */
import { type ErrorInfo, RoostError } from "../../src/base/errors.ts";
import type { Pool } from "../../src/model/pool/pool.ts";
import type { MeasuredFile, Volume } from "../../src/model/volume/volume.ts";

/** The fault a promise ends with; throws if it ends well or with anything but a RoostError. */
export async function faultOf(promise: Promise<unknown>): Promise<ErrorInfo> {
  return (await errorOf(promise)).fault;
}

export async function errorOf(promise: Promise<unknown>): Promise<RoostError> {
  try {
    await promise;
  } catch (error) {
    if (error instanceof RoostError) return error;
    throw error;
  }
  throw new Error("it was expected to fail, and did not");
}

export function poolRow(path: string, over: Partial<Pool> = {}): Pool {
  return { id: "p1", name: "p", kind: "dir", path, shared: true, createdAtMs: 0, revision: 1, ...over };
}

/** The row of a standalone volume whose file a node has measured. */
export function measuredVolume(pool: string, file: string, format: MeasuredFile["format"], lengthBytes: number): Volume {
  const measured = { reference: `${pool}/${file}`, format, lengthBytes };
  const unused = { nodeId: null, vmId: null, vdc: "default", source: "", createdAtMs: 0, revision: 1 };
  return { ...unused, id: file, role: { kind: "standalone" }, state: "ready", pool, file, format, sizeBytes: lengthBytes, measured };
}
