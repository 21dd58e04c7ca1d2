/** Three Debian hosts with the cluster storage and a guest on each, which must not notice an upgrade. */
import { copyFile, mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import type { Test } from "tap";
import { writeBootSectorDisk } from "../../scripts/guest/boot-sector.ts";
import { type DebianHost, DebianHosts } from "../../scripts/lab/debian.ts";
import { buildPackage } from "../../scripts/package.ts";
import { signRelease } from "../../scripts/package/release.ts";
import { createReleaseKey } from "../support/real/release-key.ts";

const LIST_PROCESSES = "pgrep -f 'guest=[r]oost-'; pgrep -u ceph";
const SERIAL_LOG = "/var/lib/roost/serial/on-*";
const COUNT_CHUNKS = "find /srv/shared/backups/chunks -type f | wc -l";
/** Enough that a backup is still running when its agent stops. */
const DATA_MIB = 512;

export class UpgradeScene {
  readonly base: string;
  readonly hosts: [DebianHost, DebianHost, DebianHost];
  readonly #t: Test;
  #processes: string[] = [];

  private constructor(t: Test, base: string, all: DebianHosts) {
    this.#t = t;
    this.base = base;
    this.hosts = all.hosts as [DebianHost, DebianHost, DebianHost];
  }

  static async create(t: Test): Promise<UpgradeScene> {
    const base = await mkdtemp(join(tmpdir(), "roost-upgrade-"));
    const all = await DebianHosts.make(base, 3, (line) => t.comment(line));
    t.teardown(async () => {
      const report = "roost status; roost events | tail -30; tail /var/lib/roost/upgrade/log; journalctl -u roost -n 30";
      if (!t.passing()) for (const host of all.hosts) t.comment((await host.try(["sh", "-c", report])).stdout);
      await all.remove();
    });
    return new UpgradeScene(t, base, all);
  }

  /** Returns the package's path on the hosts. */
  pack(binary: string): string {
    return `/srv/shared/${basename(buildPackage({ binary, folder: join(this.base, "shared"), quick: true }))}`;
  }

  async share(path: string): Promise<string> {
    await copyFile(path, join(this.base, "shared", basename(path)));
    return `/srv/shared/${basename(path)}`;
  }

  async sign(path: string): Promise<void> {
    const key = await createReleaseKey(...this.hosts.map((host) => host.path("/etc/roost/release-keys")));
    signRelease(join(this.base, "shared"), [basename(path)], key);
  }

  onAll<T>(act: (host: DebianHost) => Promise<T>): Promise<T[]> {
    return Promise.all(this.hosts.map(act));
  }

  async formCluster(debianPackage: string): Promise<void> {
    await this.onAll(async (host) => {
      await host.boot();
      await host.install("ceph-mon", "ceph-mgr", "ceph-osd", "qemu-block-extra", "busybox");
      await host.type(`apt-get -y install --no-install-recommends ${debianPackage}`);
    });
    await this.joinHosts();
  }

  async joinHosts(): Promise<void> {
    const [h1, ...others] = this.hosts;
    await h1.type("roost up");
    for (const host of others) await host.type(`echo ${await h1.type("roost token create")} | roost join`);
    await h1.until("[ $(roost node list | grep -cE 'leader|voter') = 3 ]");
  }

  async startGuests(): Promise<void> {
    const [h1] = this.hosts;
    await h1.type("roost storage init --file-size 6GiB");
    await writeBootSectorDisk(h1.path("/root/guest.raw"), "guest");
    await h1.type(`head -c ${DATA_MIB}M /dev/urandom >>/root/guest.raw && roost image import guest /root/guest.raw --wait`);
    await h1.type("mkdir /srv/shared/backups && roost backup store create nas --path /srv/shared/backups");
    for (const host of this.hosts) {
      await h1.type(`roost vm create on-${host.name} --image guest --cpus 1 --memory 16MiB --disk 600MiB --node ${host.name} --wait`);
      await host.until(`grep -aq mark ${SERIAL_LOG}`);
      await host.type("systemd-run --unit=events -p StandardOutput=file:/root/events virsh --readonly event --event lifecycle --loop");
    }
    await h1.type(`roost cluster address create main --ip ${this.#clusterIp}`);
    await h1.until(`busybox ping -c 1 ${this.#clusterIp}`);
    this.#processes = await this.onAll((host) => host.type(LIST_PROCESSES));
  }

  get #clusterIp(): string {
    return this.hosts[0].ip.replace(/\d+$/, "200");
  }

  async readLevel(): Promise<number> {
    return (JSON.parse(await this.hosts[0].type("roost cluster show -o json")) as { level: number }).level;
  }

  /** The version of the binary that the host's agent is running. */
  async readAgentLevel(host: DebianHost): Promise<number> {
    const version = await host.type("/proc/$(systemctl show -p MainPID --value roost)/exe version -o json");
    return (JSON.parse(version) as { level: number }).level;
  }

  /** Switches to the staged release while a backup is running. */
  async switchDuringBackup(): Promise<void> {
    const t = this.#t;
    const [h1] = this.hosts;
    const [{ taskId }] = JSON.parse(await h1.type("roost backup create on-h2 -o json")) as [{ taskId: string }];
    const probe = `until [ -e /root/switched ]; do busybox ping -c 1 -W 5 ${this.#clusterIp} >/dev/null && echo up || echo down; sleep 0.3; done`;
    const probes = this.onAll((host) => host.type(probe));
    t.comment(await h1.type(`until [ $(${COUNT_CHUNKS}) -gt 0 ]; do sleep 0.1; done; roost upgrade --all --accept backup 2>&1`));
    await this.onAll((host) => host.type("touch /root/switched"));
    t.same(new Set((await probes).join("\n").split("\n")), new Set(["up"]), "an edge kept serving");
    await t.resolves(h1.type(`roost task watch ${taskId} && roost backup verify on-h2 --store nas --wait`), "the backup is complete");
    t.match(await h1.type("roost events"), /cluster\.level[^]*[Bb]ackup.*on-h2/, "it was in progress at the switch");
    await t.resolves(h1.type("roost cluster verify"), "all nodes have the same state");
  }

  async expectGuestsUndisturbed(): Promise<void> {
    const t = this.#t;
    t.same(await this.onAll((host) => host.type(LIST_PROCESSES)), this.#processes, "QEMU and Ceph kept running");
    for (const host of this.hosts) {
      await host.until(`test $(grep -ac mark ${SERIAL_LOG}) -gt ${await host.type(`grep -ac mark ${SERIAL_LOG}`)}`);
      t.notMatch(await host.type(`cat ${SERIAL_LOG}`), /disk-error|ready[^]*ready/, "the guest kept writing, and booted once");
      t.notMatch(await host.type("systemctl is-active events && cat /root/events"), /on-h/, "it was never paused");
    }
  }
}
