/** With no state at all, the VMs come back from the disks of the cluster storage. It runs the commands of docs/how-to/recovery.md#rebuild. */
// @area ceph rbd
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { formCluster } from "../../scripts/lab/cluster.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { removeDaemons, startReaper } from "../../scripts/lab/reaper.ts";
import type { Volume__Output } from "../../src/gen/roost/v1/volume.ts";
import { createLoopDevice, loopMissing } from "../agent/ceph/loop-devices.ts";
import { BLOCK_BYTES, countBlocks } from "../support/real/block-writer.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { clusterForTest } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { initOnDevices, startDrill, STEP_MS } from "../support/real/storage-drill.ts";
import { readGuide } from "../support/guide.ts";

function readGuideScript(): string {
  const guide = readGuide("recovery#rebuild");
  return guide.split("## The cluster storage")[1]!.split("```sh\n")[1]!.split("```")[0]!.replaceAll(/^ {3}/gm, "");
}

t.setTimeout(1_800_000);
t.test("a rebuild from the OSDs' devices alone", { skip: cephMissing || loopMissing || (await labSkipReason()) }, async (t) => {
  const devices = [1, 2, 3].map(() => createLoopDevice(t, "4G"));
  const base = mkdtempSync(join(tmpdir(), "roost-rescue-"));
  startReaper("daemons", base);
  t.teardown(() => removeDaemons(base));
  const cluster = await clusterForTest(t, "storage-rebuild", 3);
  const { sharedDir, nodes } = cluster.lab;
  await initOnDevices(cluster, devices);
  const { writer, roost, halt, reinstall } = await startDrill(t, cluster);

  await Promise.all(nodes.map(halt));
  for (const node of nodes) {
    reinstall(node, { keepsOsds: false });
    for (const device of devices) await node.must(`mount --bind /dev/null ${device}`);
  }
  const variables = { DIR: join(base, "ceph"), IP: nodes[0]!.ip.replace(/\d+$/, "254"), DISKS: devices.join(" ") };
  const env = { ...process.env, ...variables, CEPH_CONF: join(variables.DIR, "ceph.conf") };
  const run = (script: string): Buffer =>
    execFileSync("bash", ["-ec", script], { env, stdio: "pipe", timeout: STEP_MS, maxBuffer: 2 ** 28 });
  // The daemons would keep a pipe open.
  const output = join(base, "output");
  run(`bash -e <<"GUIDE" >${output} 2>&1 || { tail -n 30 ${output} >&2; exit 1; }\n${readGuideScript()}GUIDE`);

  await formCluster(cluster.lab);
  await roost(`pool create shared --path ${sharedDir} --shared`);
  const create = `pool create old --driver rbd --set monitors=${variables.IP}:3300 pool=roost user=roost --secrets-file -`;
  await cluster.must(create.split(" "), { input: `key=${String(run('ceph-authtool "$DIR/keyring" -n client.roost --print-key'))}` });
  await waitFor("the old volumes", async () => (await roost("pool show old")).includes("VMs such as writer"), STEP_MS);
  for (const pool of ["shared", "old"]) await cluster.mustAcceptingLoss(["pool", "take-over", pool]);
  await roost("recovery finish --yes");

  const { file } = (await cluster.json<Volume__Output[]>(["volume", "list"])).find(({ pool }) => pool === "old")!;
  const image = `roost/$(rbd ls roost | grep -F ${file})`;
  const compare = (when: string): void => {
    const acknowledged = countBlocks(readFileSync(join(sharedDir, "writer-record.img")));
    const disk = run(`rbd export --no-progress ${image} -`).subarray(0, (acknowledged + 1) * BLOCK_BYTES);
    t.equal(countBlocks(disk), acknowledged, `${when}, Ceph has all ${acknowledged} blocks that it had acknowledged`);
  };
  compare("before the start");
  await roost("vm start writer --wait");
  await writer.waitForWrites(STEP_MS);
  compare("after the start");
  t.match(String(run(`rbd status ${image}`)), /client\.\d{10}/, "no client has an ID that the disks remember");

  await roost("vm move-disks writer --disk vda --pool shared --yes --wait");
  await writer.waitForWrites(STEP_MS);
});
