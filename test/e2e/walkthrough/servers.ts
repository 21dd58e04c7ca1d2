/** Three Debian 13 servers as the pages expect to find them: with a bridge, a storage address, a watchdog, and firmware that boots after a reset. */
import { copyFile, mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import type { Test } from "tap";
import { type DebianHost, DebianHosts } from "../../../scripts/lab/debian.ts";
import { serveAptRepository } from "../../support/real/apt-repository.ts";
import { NODES } from "./pages.ts";

/** What the pages install from Debian's mirror, which the hosts cannot reach. */
const PACKAGES = ["ceph-mon", "ceph-mgr", "ceph-osd", "qemu-block-extra", "nfs-common", "ca-certificates"];
const GUARDIAN_UNIT = `[Unit]
DefaultDependencies=no
[Service]
ExecStart=perl /root/guardian.pl
Nice=-20
[Install]
WantedBy=multi-user.target
`;

export class Servers {
  /** The directory that the hosts have at /srv/shared. */
  readonly shared: string;
  /** Such as `10.78.4`. This machine is .254 in it. */
  readonly subnet: string;
  readonly #hosts: readonly DebianHost[];
  readonly #powered = new Map<DebianHost, { power: AbortController; firmware: Promise<void> }>();

  private constructor(base: string, hosts: readonly DebianHost[]) {
    this.shared = join(base, "shared");
    this.subnet = hosts[0]!.ip.replace(/\.1$/, "");
    this.#hosts = hosts;
  }

  /** They are off, and are removed when the test ends. */
  static async create(t: Test): Promise<Servers> {
    const base = await mkdtemp(join(tmpdir(), "roost-walkthrough-"));
    const all = await DebianHosts.make(base, NODES.length, (line) => t.comment(line), { release: "13", packages: PACKAGES });
    const servers = new Servers(base, all.hosts);
    t.teardown(async () => {
      await Promise.allSettled(NODES.map((node) => servers.unplug(node)));
      await all.remove();
    });
    return servers;
  }

  getHost(node: string): DebianHost {
    const host = this.#hosts[NODES.indexOf(node)];
    if (host === undefined) throw new Error(`there is no machine "${node}"; adapt or skip its block`);
    return host;
  }

  /** The first boot. The hosts share a root file system, from which they must not all take one NVMe identity. */
  async install(node: string): Promise<void> {
    const host = this.getHost(node);
    await this.powerOn(node);
    await copyFile(join(import.meta.dirname, "guardian.pl"), host.path("/root/guardian.pl"));
    await writeFile(host.path("/etc/systemd/system/guardian.service"), GUARDIAN_UNIT);
    await host.type(`set -e
      systemctl enable --now guardian
      rm -f /etc/nvme/host*
      ip link add br0 up type bridge && ip address flush eth0 && ip link set eth0 master br0
      ip address add ${host.ip}/24 dev br0
      ip address add 10.1.0.${NODES.indexOf(node) + 1}/24 dev br0`);
  }

  async powerOn(node: string): Promise<void> {
    const host = this.getHost(node);
    const power = new AbortController();
    await boot(host);
    this.#powered.set(host, { power, firmware: bootAfterResets(host, power.signal) });
  }

  async unplug(node: string): Promise<void> {
    const host = this.getHost(node);
    this.#powered.get(host)?.power.abort();
    await this.#powered.get(host)?.firmware;
    await host.cutPower();
  }
}

async function boot(host: DebianHost): Promise<void> {
  await host.boot();
  await serveAptRepository(host);
}

async function bootAfterResets(host: DebianHost, unplugged: AbortSignal): Promise<void> {
  while (!unplugged.aborted) {
    if (!host.isOn()) {
      await host.cutPower();
      await boot(host);
    }
    await setTimeout(200);
  }
}
