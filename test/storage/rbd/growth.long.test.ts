/** A volume that grows while its VM starts or fails over. */
// @area rbd
// @lane shared
import t from "tap";
import { CephClient, type CephCallOptions } from "../../../src/storage/ceph/client.ts";
import { cephMissing, startCeph } from "../../support/real/ceph.ts";
import { connect, openOnTwoNodes, RBD_BYTES } from "./support.ts";

const MIB = 2 ** 20;
const SMALL = { format: "raw", sizeBytes: 5 * MIB } as const;
const START = { format: "raw", exclusive: true, holder: { owner: "vm", generation: 1 } } as const;
const THICK = { confirm: null, policy: { thick: true } } as const;

t.setTimeout(300_000);
await t.test("growing an RBD image", { skip: cephMissing }, async (t) => {
  const ceph = await startCeph();
  t.teardown(() => ceph.stop());

  await t.test("a VM whose disk grew at its start is fenced", async (t) => {
    const { a, b } = await openOnTwoNodes(t, ceph);
    await a.create("disk", SMALL, { confirm: null });
    const at = await a.attach("disk", START);
    await a.resize("disk", 16 * MIB);
    const guest = await connect(t, at);
    await a.recordClients!(START.holder);
    t.ok(await guest.write());
    await b.fence!({ owner: "vm", generation: 2 }, new AbortController().signal);
    t.notOk(await guest.write());
  });

  await t.test("a node that stalls while it grows a thick volume does not zero what was written since", async (t) => {
    const { a, b } = await openOnTwoNodes(t, ceph, { managed: true });
    await a.create("disk", SMALL, THICK);
    const at = await a.attach("disk", START);
    const call = Reflect.get(CephClient.prototype, "call");
    let hasStalled = false;
    t.capture(CephClient.prototype, "call", async function (this: CephClient, name: string, args: object, options?: CephCallOptions) {
      if ("offset" in args && !hasStalled) {
        hasStalled = true;
        await b.resize("disk", 16 * MIB);
        await RBD_BYTES.write(at, 9 * MIB, "data");
      }
      return await call.call(this, name, args, options);
    });
    await Promise.allSettled([a.resize("disk", 16 * MIB)]);
    t.equal(await RBD_BYTES.read(at, 9 * MIB, 4), "data");
    t.match(await b.stat("disk"), { allocatedBytes: 16 * MIB });
  });

  await t.test("a thick volume keeps its data through several steps, and grows without a lock too", async (t) => {
    const { a } = await openOnTwoNodes(t, ceph, { managed: true });
    await a.create("disk", SMALL, THICK);
    t.equal(a.computeAllocation?.({ ...SMALL, ...THICK }), (await a.stat("disk"))?.allocatedBytes);
    const at = await a.attach("disk", START);
    await RBD_BYTES.write(at, 5 * MIB - 3, "end");
    t.match(await a.resize("disk", 264 * MIB), { sizeBytes: 264 * MIB, allocatedBytes: 264 * MIB });
    await a.attach("disk", { ...START, shareable: true });
    t.match(await a.resize("disk", 268 * MIB), { sizeBytes: 268 * MIB });
    t.equal(await RBD_BYTES.read(at, 5 * MIB - 3, 3), "end");
  });
});
