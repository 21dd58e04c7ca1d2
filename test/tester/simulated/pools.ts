/** The drivers that the pools `fast` and `shared` can have on the simulated hosts. */
import { isPoolKind, type PoolKind } from "../../../src/model/pool/drivers.ts";
import { openBlockPool } from "../../../src/storage/block/pool.ts";
import type { BlockStore } from "../../../src/storage/block/store.ts";
import { POOL_OPENERS } from "../../../src/storage/drivers.ts";
import type { ResolvedOpenOptions } from "../../../src/storage/pool.ts";
import { type Drivers, PATHS } from "../testbed.ts";
import { SanStore, ThinStore, ZfsStore } from "./block-stores.ts";
import { makeUnreliable } from "./unreliable-pool.ts";

interface SimulatedDriver {
  /** The flags of `roost pool create`, for each of the pools that it can be. */
  flags: Partial<Drivers>;
  /** Stands in for its volume manager. */
  createStore?: (options: ResolvedOpenOptions) => BlockStore;
}

/** A text says why the driver is not simulated. */
const DRIVERS: Readonly<Record<PoolKind, SimulatedDriver | string>> = {
  dir: { flags: { local: `--path ${PATHS.local}`, shared: `--path ${PATHS.shared}` } },
  lvm: { flags: { shared: "--driver lvm --set device=36001405000000000" }, createStore: (options) => new SanStore(options) },
  "lvm-thin": { flags: { local: "--driver lvm-thin --set source=pve/data" }, createStore: () => new ThinStore() },
  zfs: { flags: { local: "--driver zfs --set source=rpool/data" }, createStore: () => new ZfsStore() },
  rbd: "it runs in the lab, with a real Ceph cluster",
  iscsi: "the simulated QEMU has no network disks",
  "iscsi-san": "it cannot create volumes",
};

const SIMULATED = Object.entries(DRIVERS).flatMap(([kind, driver]) =>
  typeof driver === "string" ? [] : { kind: kind as PoolKind, ...driver },
);

for (const { kind, createStore } of SIMULATED) {
  const openReal = POOL_OPENERS[kind];
  POOL_OPENERS[kind] = async (pool, options) =>
    makeUnreliable(createStore ? openBlockPool(pool, options, () => createStore(options)) : await openReal(pool, options));
}

const listKinds = (pool: keyof Drivers): PoolKind[] => SIMULATED.flatMap(({ kind, flags }) => (pool in flags ? kind : []));

export const DRIVER_PAIRS: readonly Drivers[] = listKinds("local").flatMap((local) =>
  listKinds("shared").map((shared) => ({ local, shared })),
);

export function getPoolFlags(drivers: Drivers, pool: keyof Drivers): string {
  const kind = drivers[pool];
  const driver = isPoolKind(kind) ? DRIVERS[kind] : "there is no such driver";
  if (typeof driver === "string") throw new Error(`cannot simulate ${kind}: ${driver}`);
  if (driver.flags[pool] === undefined) throw new Error(`a pool with the ${kind} driver cannot be ${pool}`);
  return driver.flags[pool];
}
