/** An encrypted store holds its own key, sealed to each recovery key that its cluster has had. So the recovery key alone opens the store. */
import { computeKeyId, type KeyPair, openSealed, sealTo } from "../../base/crypto/sealed-box.ts";
import { damaged } from "../../base/errors.ts";
import { ignoring } from "../../base/failures.ts";
import { DAY_MS } from "../../base/units.ts";
import { type Backend, listAll } from "./backends/backend.ts";
import { openBackend } from "./backends/open.ts";
import type { StoreLocation } from "./contract.ts";
import { PREFIX } from "./format.ts";

const CONTEXT = { use: "roost store key", place: "" };
const MAX_BYTES = 64 * 1_024;

/**
 * The cluster repeats this daily, which repairs a damaged copy, and extends its lock beyond that of the backups until the next time.
 * @param recoveryKey its public half
 */
export async function writeKeyCopy(backend: Backend, storeKey: string, recoveryKey: string): Promise<void> {
  const name = PREFIX.keys + computeKeyId(recoveryKey);
  await backend.put(name, [Buffer.from(`${sealTo(recoveryKey, storeKey, CONTEXT)}\n`)]);
  await backend.sync();
  const { locks } = backend;
  if (locks === undefined) return;
  const nowMs = (await listAll(backend, PREFIX.keys)).find(({ key }) => key === name)?.modifiedMs;
  if (nowMs !== undefined) await locks.extend(name, nowMs + 1.5 * locks.durationMs + 2 * DAY_MS);
}

/** Returns the store's key, or null if the location has no copy for this recovery key. */
export async function readKeyCopy(location: StoreLocation, recoveryKey: KeyPair): Promise<string | null> {
  const backend = await openBackend(location);
  try {
    const name = PREFIX.keys + computeKeyId(recoveryKey.publicKey);
    if (!(await backend.has(name))) return null;
    const sealed = String(await backend.get(name, MAX_BYTES)).trim();
    const key = ignoring("Error", () => openSealed(recoveryKey, sealed, CONTEXT));
    if (key === undefined) throw damaged(`${name} in ${backend.description}`, "use the store's own key, or restore the cluster state");
    return key;
  } finally {
    backend.close?.();
  }
}
