/** Shared LVM on the kernel's iSCSI target. */
import t from "tap";
import { poolContract } from "../../contract/pool.ts";
import { San, WWID } from "../../support/real/san.ts";
import { bootSanLab, sanSuite, SLOW } from "./suite.ts";

const lab = await bootSanLab(t, {
  target: San,
  wwid: WWID,
  lun: `/dev/disk/by-id/dm-uuid-mpath-${WWID}`,
  disk: "/dev/sda",
  countHosts: "echo $(($(sg_persist -k /dev/sda | grep -c '^ *0x') / 2))",
  queueForEver: "pkill -STOP multipathd",
  endQueueing: "pkill -CONT multipathd",
  isVolatile: false,
});

await t.test("discovery finds the target's LUN", SLOW, async (t) => {
  t.match((await lab.b.host.discover()).iscsiTargets, [{ lunIds: [`naa.${WWID.slice(1)}`] }]);
});

await sanSuite(t, lab);

// It is slow, and nothing in it depends on the transport.
await t.test("the pool contract", SLOW, async (t) => {
  await poolContract(t, { name: "lvm", formats: ["raw", "qcow2"], open: lab.openEmpty, bytes: lab.a.host.bytes });
});
