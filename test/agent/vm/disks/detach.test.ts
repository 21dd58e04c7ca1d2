import t from "tap";
import { detachVolumes } from "../../../../src/agent/vm/disks/pool-access.ts";
import { systemClock } from "../../../../src/base/clock.ts";
import { unavailable } from "../../../../src/base/errors.ts";
import { silentLogger } from "../../../../src/base/log.ts";
import type { StoragePool } from "../../../../src/storage/pool.ts";

t.test("a failed detach is repeated in the background", async (t) => {
  const detached = Promise.withResolvers<void>();
  let attempts = 0;
  const detach = async (): Promise<void> => {
    if (++attempts < 3) throw unavailable("pool-unavailable", "a path is down");
    detached.resolve();
  };
  const pool = { pool: { name: "san" }, detach } as unknown as StoragePool;
  await detachVolumes([pool], { owner: "vm-a", generation: 1 }, { clock: systemClock, log: silentLogger }, [1, 1, 1]);
  t.equal(attempts, 1, "the VM's release does not wait for it");
  await detached.promise;
  t.equal(attempts, 3);
});
