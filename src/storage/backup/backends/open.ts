/** Chooses the backend for a location. The S3 client is loaded only if it is needed. */
import type { StoreLocation } from "../contract.ts";
import type { Backend } from "./backend.ts";
import { DirBackend } from "./dir.ts";

export async function openBackend(location: StoreLocation): Promise<Backend> {
  if (location.kind === "dir") return new DirBackend(location.path);
  const { S3Backend } = await import("./s3.ts");
  if (location.lockMs === undefined) return new S3Backend(location);
  const { LockedS3Backend } = await import("./locked-s3.ts");
  return new LockedS3Backend(location, location.lockMs);
}
