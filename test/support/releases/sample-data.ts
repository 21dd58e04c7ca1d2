/** Fills a cluster with the kinds of data that a migration could get wrong. */
import { copyFile, cp, mkdtemp, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { writeBootSectorDisk } from "../../../scripts/guest/boot-sector.ts";
import { type DebianHost, DebianHosts } from "../../../scripts/lab/debian.ts";
import type { Progress } from "../../../scripts/lab/paths.ts";
import { SAMPLE_PATHS as PATHS, type SampleKind, writeArchive } from "./formats.ts";

/** The plaintext of the secrets in a sample. */
export const SAMPLE_SECRETS = {
  password: "correct-horse-battery",
  fenceDevice: "fence-password",
  chap: "chap-password-1",
  receiver: "http://127.0.0.1:9/hook",
} as const;

const SMALL = "--cpus 1 --memory 16MiB";
const TARGET = "iqn.2026-01.test:sample";
const LUN = "/srv/san/lun.raw";

/** Serves the sample's LUN on the host's own loopback address. */
export async function startSan(host: DebianHost): Promise<void> {
  await host.install("tgt", "qemu-block-extra", "libiscsi-bin");
  await host.type(`set -e; systemctl start tgt; admin="tgtadm --lld iscsi --tid 1"
    $admin --op new --mode target --targetname ${TARGET}
    $admin --op new --mode logicalunit --lun 1 --backing-store ${LUN}
    $admin --op bind --mode target --initiator-address ALL
    tgtadm --lld iscsi --op new --mode account --user roost --password ${SAMPLE_SECRETS.chap}
    $admin --op bind --mode account --user roost`);
}

/** Runs a binary on new hosts, and archives the first host's files as the sample of its format. Returns the archive's path. */
export async function recordSample(binary: string, kind: SampleKind, progress: Progress): Promise<string> {
  const all = await DebianHosts.make(await mkdtemp(join(tmpdir(), "roost-sample-")), kind === "single" ? 1 : 4, progress);
  await using _ = { [Symbol.asyncDispose]: () => all.remove() };
  const [h1, ...others] = all.hosts as [DebianHost, ...DebianHost[]];
  for (const host of all.hosts) {
    await host.boot();
    await copyFile(binary, host.path("/usr/bin/roost"));
  }
  // A host's own address differs from run to run.
  await h1.type(kind === "single" ? "roost up --listen 127.0.0.1" : "roost up");
  for (const host of others) await host.type(`echo ${await h1.type("roost token create")} | roost join`);
  const steps = [createAccess, createVms, createFileUsers, createLunUsers, createBackups, createResources];
  for (const step of [...steps, ...(kind === "cluster" ? [spreadOverNodes] : []), leaveUnfinished, saveEvidence]) {
    progress(`${kind}: ${step.name}`);
    await step(h1, others);
  }
  await pack(h1, kind);
  const { format } = JSON.parse(await h1.type(`cat ${PATHS.data}/identity.json`)) as { format: number };
  return writeArchive(format, kind, await readFile(h1.path("/root/sample.tar")));
}

function runLines(host: DebianHost, lines: string): Promise<string> {
  return host.type(`set -ex; cd /root\n${lines}`);
}

async function createAccess(h1: DebianHost): Promise<void> {
  await runLines(
    h1,
    `mkdir -p /srv/saved
    roost cluster recovery-key create --yes >${PATHS.recoveryKey}
    roost cluster recovery-key confirm --file ${PATHS.recoveryKey}
    roost user create alice --role admin
    echo ${SAMPLE_SECRETS.password} | roost user password alice
    roost user token create ci --user alice --ttl 366d >${PATHS.token}
    roost vdc create shop --max-vms 5
    roost user create olga --vdc shop=operator
    roost network create shop --vdc shop
    roost network create backend --subnet 192.168.50.0/24
    roost firewall create web -l tier=web --allow tcp/80
    echo ${SAMPLE_SECRETS.receiver} | roost receiver create hook --url-file - --min-severity error
    echo password=${SAMPLE_SECRETS.fenceDevice} |
      roost node fencing set h1 --agent redfish --option ip=127.0.0.1 username=roost --secret-file - --unchecked`,
  );
}

/** A VM with one of its own disks for each use of a disk, and an adopted one. */
async function createVms(h1: DebianHost): Promise<void> {
  await writeBootSectorDisk(h1.path("/root/guest.raw"), "image");
  await writeBootSectorDisk(h1.path("/var/lib/libvirt/images/adopted.raw"), "adopted");
  await writeFile(
    h1.path("/root/adopted.xml"),
    `<domain type="qemu"><name>adopted</name><memory unit="MiB">16</memory><os><type machine="pc">hvm</type></os><devices>
      <disk type="file"><driver type="raw"/><source file="/var/lib/libvirt/images/adopted.raw"/><target dev="vda" bus="virtio"/></disk>
      <serial type="pty"/>
    </devices></domain>`,
  );
  await runLines(
    h1,
    `roost image import guest guest.raw --wait
    create="roost vm create --image guest ${SMALL} --disk 2MiB --node h1 --wait"
    $create web --label tier=web --network default backend
    for name in pending rollback lender trashed; do $create $name; done
    roost volume create data --size 1MiB --pool default --node h1
    roost volume attach data web
    roost vm stop lender trashed --force --yes --wait
    roost template create golden --from-vm trashed --wait
    roost vm delete trashed --yes --wait
    roost snapshot create rollback first --wait
    roost schedule create often --action snapshot --cron '0 3 * * *' --vms web --keep 1
    roost schedule run often --yes --wait
    roost schedule run often --yes --wait
    virsh define adopted.xml
    roost vm adopt adopted --node h1 --yes
    roost vm start adopted --wait`,
  );
}

/** VMs that use files of a pool in place: a volume, a hand-placed ISO, and a file that a tenant writes to. */
async function createFileUsers(h1: DebianHost, others: readonly DebianHost[]): Promise<void> {
  for (const host of [h1, ...others.slice(0, 1)]) await host.type(`yes ${host.name} | head -c 64K >${PATHS.data}/disks/tools.iso`);
  await writeBootSectorDisk(h1.path(`${PATHS.data}/disks/tenant.raw`), "tenant");
  await h1.type("roost volume create lent --size 1MiB --pool default --node h1");
  const volumes = JSON.parse(await h1.type("roost volume list -o json")) as { file: string; name: string }[];
  const lent = volumes.find(({ name }) => name === "lent")!;
  await createVm(h1, "borrower", [OWN_DISK, { source: `default/${lent.file}`, clone: false, readonly: true }]);
  await createVm(h1, "iso-h1", [OWN_DISK, ISO]);
  await createVm(h1, "tenant", [{ source: "default/tenant.raw", format: "raw", clone: false }], { vdc: "shop" });
}

const OWN_DISK = { pool: "default", image: "guest" };
const ISO = { source: "default/tools.iso", device: "cdrom" };

async function createVm(
  h1: DebianHost,
  name: string,
  disks: object[],
  { node = "h1", ...more }: Record<string, string> = {},
): Promise<void> {
  await writeFile(h1.path("/root/vm.json"), JSON.stringify({ name, cpus: 1, memory: "16MiB", disks, ...more }));
  await h1.type(`roost vm create -f /root/vm.json --node ${node} --wait`);
}

async function createLunUsers(h1: DebianHost): Promise<void> {
  await h1.type("mkdir /srv/san");
  await writeBootSectorDisk(h1.path(LUN), "lun");
  await startSan(h1);
  await h1.type(`echo password=${SAMPLE_SECRETS.chap} | roost pool create san --driver iscsi-san --secrets-file - \\
    --set portal=127.0.0.1 target=${TARGET} lun=1 user=roost`);
  const lun = { source: "san/lun", clone: false, format: "raw", shareable: true };
  await createVm(h1, "lun-a", [lun]);
  await createVm(h1, "lun-b", [OWN_DISK, lun]);
}

async function createBackups(h1: DebianHost): Promise<void> {
  await runLines(
    h1,
    `mkdir /srv/shared/store
    roost backup store create nas --path /srv/shared/store --encrypt
    roost backup store show-key nas >${PATHS.storeKey}
    roost backup store confirm-key nas --file ${PATHS.storeKey}
    roost backup schedule create nightly --cron '0 2 * * *' --vms web --keep-last 1
    roost backup schedule run nightly --yes --wait
    roost backup schedule run nightly --yes --wait
    roost backup test web --pattern ready --wait
    roost backup create pending --wait
    ! roost backup test pending --pattern never --boot-timeout 5s --wait`,
  );
}

/** Rows that no migration has had to change yet. The samples of formats 2 and 4 lack them. */
async function createResources(h1: DebianHost): Promise<void> {
  const role = { vm: { cpus: 1, memory: "16MiB", disks: [OWN_DISK] }, count: 0 };
  await writeFile(h1.path("/root/service.json"), JSON.stringify({ name: "farm", roles: { worker: role } }));
  await runLines(
    h1,
    `roost service apply -f service.json --wait
    roost policy create apart --rule prefer --vms web,pending --place different-nodes
    roost port-forward create web-ssh --port 2222 --vm web --vm-port 22 --network backend
    roost peering create shop-default --vdc shop --peer default
    openssl req -x509 -newkey ed25519 -noenc -subj /CN=shop.example -days 36500 -keyout key.pem -out chain.pem
    roost certificate create shop --chain-file chain.pem --key-file key.pem
    roost lb create web --port 80 --vms web --network backend
    roost ip create web --network backend --vms web`,
  );
}

/** A replica, the same ISO name on a second node, and a VM that has left the node with its source file. */
async function spreadOverNodes(h1: DebianHost, [h2]: readonly DebianHost[]): Promise<void> {
  await createVm(h1, "iso-h2", [OWN_DISK, ISO], { node: "h2" });
  await writeBootSectorDisk(h2!.path(`${PATHS.data}/disks/base.raw`), "moved");
  await createVm(h1, "moved", [{ pool: "default", source: "default/base.raw" }], { node: "h2" });
  await runLines(
    h1,
    `roost vm stop moved --force --yes --wait
    roost vm migrate moved --node h1 --yes --wait
    roost vm start moved --wait
    roost vm create replicated --image guest ${SMALL} --disk 2MiB --node h1 --max-loss 5m --replica-node h2 --wait
    roost node drain h4 --yes --wait`,
  );
}

/** The guest ignores requests to shut down, so the rollback stays open. */
async function leaveUnfinished(h1: DebianHost): Promise<void> {
  await h1.type("roost vm set pending --memory 32MiB --yes && roost snapshot rollback rollback first --yes");
  await h1.until("roost vm list | grep 'rollback .*stopping'");
}

/** It stops the agent before the guests, so that the state still says that they are running. */
async function saveEvidence(h1: DebianHost, others: readonly DebianHost[]): Promise<void> {
  for (const host of [h1, ...others]) await cp(host.path(`${PATHS.etc}/keys`), h1.path(PATHS.nodeKeys), { recursive: true });
  const vms = JSON.parse(await h1.type("roost vm list -o json")) as { id: string; name: string }[];
  await runLines(
    h1,
    `mkdir ${PATHS.vmExports} ${PATHS.consoles}
    roost export >${PATHS.manifest}
    for name in ${vms.map(({ name }) => name).join(" ")}; do roost vm export $name >${PATHS.vmExports}/$name; done
    roost state backup ${PATHS.stateBackup}
    roost down
    for id in $(virsh list --id); do virsh destroy $id; done
    for name in ${vms.map(({ name }) => name).join(" ")}; do
      for log in ${PATHS.data}/serial/$name-????????*; do
        if [ -f $log ]; then grep -a -e ready $log | tail -1; grep -a 'mark.*tick' $log | tail -1; fi
      done >${PATHS.consoles}/$name
    done
    find ${PATHS.consoles} -empty -delete`,
  );
}

async function pack(h1: DebianHost, kind: SampleKind): Promise<void> {
  const paths = [PATHS.data, `${PATHS.etc}/keys`, "/var/lib/libvirt/images", "/srv"].map((path) => path.slice(1));
  // These are large or belong to a running host, and hold no data.
  const excluded = ["*reserve", "addons", "serial", "bin", "log", "run", "runs", "*.sock", "LOG*"].map((name) => `--exclude='${name}'`);
  await h1.type(`tar -C / -cSf /root/sample.tar ${excluded.join(" ")} ${paths.join(" ")}`);
  if (kind === "single")
    await runLines(
      h1,
      `roost up
      roost user create late --role viewer
      roost down
      mkdir ${PATHS.unappliedLog}
      cp -a ${PATHS.data}/raft ${PATHS.data}/raft.acked ${PATHS.unappliedLog}
      tar -C / -rf sample.tar --exclude='LOG*' ${PATHS.unappliedLog.slice(1)}`,
    );
}
