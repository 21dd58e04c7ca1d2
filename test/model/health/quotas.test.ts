import t from "tap";
import { MIB } from "../../../src/base/units.ts";
import { quotaHints } from "../../../src/model/health/quotas.ts";
import type { View } from "../../../src/model/view.ts";

const GIB = 1_024 * MIB;

/** The pool has 100 GiB. */
function listHints(quota: { diskBytes?: number }, gibByVdc: Record<string, number>): string[] {
  const volumes = Object.entries(gibByVdc).map(([vdc, gib]) => ({ vdc, pool: "nfs", nodeId: null, vmId: vdc, sizeBytes: gib * GIB }));
  const view = {
    nodes: new Map([["n1", { id: "n1", info: { pools: [{ poolId: "p", available: true, totalBytes: 100 * GIB }] } }]]),
    pools: new Map([["p", { id: "p", name: "nfs" }]]),
    vdcs: new Map(["default", "shop"].map((name) => [name, { id: name, name, quota }])),
    volumes: new Map(volumes.map((volume) => [volume.vdc, volume])),
  };
  return quotaHints(view as unknown as View).map(({ subject, what }) => `${subject}: ${what}`);
}

t.test("the doctor names a tenant without a disk quota that can take most of a pool that it shares", async (t) => {
  t.match(listHints({}, { shop: 51, default: 80 }).join(), /^vdc shop: its disks can grow to 51 ?GiB in pool nfs[^:]*$/);
  t.same(listHints({}, { shop: 50, default: 80 }), []);
  t.same(listHints({}, { shop: 200 }), [], "it harms only itself");
  t.same(listHints({ diskBytes: 200 * GIB }, { shop: 200, default: 1 }), [], "an admin has decided");
});
