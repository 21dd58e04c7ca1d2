/** The life of a volume, word for word: ROOST_GOLDEN=write rewrites test/golden/cli/volumes.txt. */
import t, { type Test } from "tap";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";

/** Two nodes with a shared pool and the running VM `web`. While `guest.isStuck`, hot plugs do not finish. */
async function setUp(t: Test) {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  const guest = { isStuck: false };
  const agents = startFakeAgents(host.cluster, undefined, (_task, job) =>
    guest.isStuck && job.name === "reconfigure" ? null : { ok: true },
  );
  t.teardown(agents);
  const type = async (...lines: string[]): Promise<string> => {
    let text = "";
    for (const line of lines) {
      text += await transcript(host, [line]);
      await agents.quiet();
    }
    return text;
  };
  host.files.set("web.yaml", "name: web\ncpus: 1\nmemory: 64MiB\ndisks: [{pool: vms, size: 1GiB}]\n");
  await type("pool create vms --path /srv/vms --shared", "pool create local --path /srv/local", "vm create -f web.yaml --wait");
  return { host, guest, type };
}

t.test("create, attach, resize, clone, detach, delete and undelete", async (t) => {
  const { type } = await setUp(t);
  const text = await type(
    "volume create data --size 2GiB",
    "volume create data --size 2GiB",
    "volume create logs --size 2",
    "volume create logs --size 1GiB --pool local",
    "volume create logs --size 1GiB --pool local --node n2 --format raw",
    "volume attach logs web",
    "volume attach data web",
    "volume attach data web",
    "volume resize data +1GiB",
    "volume resize data 1GiB",
    "volume resize logs 4GiB",
    "volume clone data --name copy --wait",
    "volume set copy --name logs",
    "volume set copy --name archive",
    "volume show data",
    "volume delete data --yes",
    "volume detach data",
    "volume delete data --yes",
    "volume delete data --yes",
    "volume create data --size 1GiB",
    "volume undelete data",
    "volume undelete data --name old",
    "volume delete archive --now --yes --wait",
    "volume delete logs --yes",
    "volume list",
    "trash empty --yes --wait",
    "volume list",
  );
  golden(t, "volumes", text);
});

t.test("a volume is refused if the VM could not have been created with it", async (t) => {
  const { host, type } = await setUp(t);
  host.files.set("old.yaml", "name: old\ncpus: 1\nmemory: 64MiB\ndisks: [{pool: vms, size: 1GiB, bus: pvscsi}]\n");
  await type("vm create -f old.yaml --wait", "volume create data --size 1GiB --pool vms --wait");
  t.match(await type("volume attach data old --bus scsi"), /pvscsi cannot be combined with scsi/);
  t.notMatch(await type("volume attach data old --bus sata"), /error/, "the refusal has left the volume unused");
});

t.test("a volume stays attached if the VM could not boot without it", async (t) => {
  const { host, type } = await setUp(t);
  const disks = "[{pool: vms, size: 1GiB, bus: sata}, {pool: vms, size: 1GiB, bus: pvscsi}]";
  host.files.set("old.yaml", `name: old\ncpus: 1\nmemory: 64MiB\nfirmware: uefi\ndisks: ${disks}\n`);
  await type("vm create -f old.yaml --stopped", "volume create boot --size 1GiB --pool vms --wait");
  await type("volume attach boot old --bus sata", "vm set old --remove-disk sda --yes");
  t.match(await type("volume detach boot"), /UEFI firmware cannot boot from pvscsi/);
});

t.test("a floppy gets no larger than one that a VM can be created with", async (t) => {
  const { host, type } = await setUp(t);
  host.files.set("dos.yaml", "name: dos\ncpus: 1\nmemory: 64MiB\ndisks: [{pool: vms, type: floppy}]\n");
  await type("vm create -f dos.yaml --wait", "vm stop dos --wait", "volume create big --size 10MiB --pool vms --wait");
  const { state } = host.cluster.store;
  const [floppy] = state.vms.get(state.vmIdByName.get("dos")!)!.definition.disks;
  t.match(await type(`volume resize ${floppy!.volumeId} 10MiB`), /at most 2880 KiB for a floppy/);
  t.match(await type("volume attach big dos --instead-of fda"), /at most 2880 KiB for a floppy/);
});

t.test("swap gets no smaller than what a VM can be created with", async (t) => {
  const { host, type } = await setUp(t);
  host.files.set("tight.yaml", "name: tight\ncpus: 1\nmemory: 64MiB\ndisks: [{pool: vms, type: swap, size: 8MiB}]\n");
  await type("vm create -f tight.yaml --wait", "vm stop tight --wait", "volume create tiny --size 512KiB --pool vms --wait");
  t.match(await type("volume attach tiny tight --instead-of vda"), /at least 1 MiB for swap/);
});

t.test("a detached disk is kept, and counts toward the quota", async (t) => {
  const { host, type } = await setUp(t);
  const { volumes } = host.cluster.store.state;
  const [disk = ""] = volumes.keys();
  await type(`volume detach ${disk}`, "vdc create small --max-disk 1GiB");
  t.match(volumes.get(disk), { vmId: null, role: { kind: "standalone" }, removed: undefined });
  t.match(await type("volume create a --size 2GiB --vdc small"), /quota exceeded/);
  t.match(await type("volume create a --size 1GiB --vdc nowhere"), /vdc "nowhere" not found/);
  await type("volume create a --size 1GiB --vdc small");
  for (const line of ["volume resize a 2GiB", "volume clone a --name b"]) t.match(await type(line), /quota exceeded/, line);
  t.match(await type("volume attach a web"), /not found in vdc default/);
});

t.test("a disk that is added while another is being removed gets a new volume", async (t) => {
  const { host, guest, type } = await setUp(t);
  await type("vm set web --add-disk 1GiB --add-disk 1GiB");
  const { store } = host.cluster;
  const [{ id: vmId, definition }] = [...store.state.vms.values()] as [Vm];
  guest.isStuck = true;
  await store.propose({ type: "vm.set", vmId, definition: { ...definition, disks: definition.disks.slice(0, 2) } }, { actor: "test" });
  t.match(await type("vm set web --add-disk 1GiB --dry-run"), /vdd/);
  t.match(await type("vm set web --remove-disk vdb --add-disk 1GiB --dry-run"), /vdd/);
});
