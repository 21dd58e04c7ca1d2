import t from "tap";
import { poolContract } from "../../contract/pool.ts";
import { storageFenceContract } from "../../contract/storage-fence.ts";
import { cephMissing, startCeph } from "../../support/real/ceph.ts";
import { connect, openOnTwoNodes, RBD_BYTES } from "./support.ts";

await t.test("the rbd driver", { skip: cephMissing, timeout: 300_000 }, async (t) => {
  const ceph = await startCeph();
  t.teardown(() => ceph.stop());
  await poolContract(t, { name: "rbd", formats: ["raw"], open: (t) => openOnTwoNodes(t, ceph), bytes: RBD_BYTES });
  await storageFenceContract(t, { open: (t) => openOnTwoNodes(t, ceph), connect: async (at) => (await connect(t, at)).write });
});
