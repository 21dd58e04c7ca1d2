import t from "tap";
import type { BlockDevice } from "../../../src/agent/ceph/disks.ts";
import { checkFormat } from "../../../src/agent/ceph/osd.ts";
import { type Ceph, type CephDisk, toClusterSignature } from "../../../src/model/ceph/ceph.ts";

t.test("no consent erases an OSD of this cluster that a recovered state does not list", async (t) => {
  const check = (fsid: string, ceph: Partial<Ceph>): string | null => {
    const signatures = ["Ceph OSD other", toClusterSignature(fsid)];
    const view = { ceph: new Map([["self", { fsid: "ours", ...ceph } as Ceph]]), cephDisks: new Map() };
    const device = { osdUuids: ["other"], signatures, obstacle: "", sizeBytes: 1 } as BlockDevice;
    return checkFormat(view, { id: "new", sizeBytes: 1, wipe: signatures } as CephDisk, device);
  };
  t.match(check("ours", { isRecovered: true }), /another disk of the cluster storage/);
  t.equal(check("theirs", { isRecovered: true }), null);
  t.equal(check("ours", {}), null, "without a recovery, it has been removed");
});
