/** A SAN: one of the kernel's targets in an emulated machine, with one LUN on two portals. */
import { hash } from "node:crypto";
import { ensureNvmeCli, ensureNvmeTargetKernel } from "../../../scripts/lab/nvme.ts";
import { run } from "../../../scripts/lab/run.ts";
import type { Machine, MachineOptions } from "../../../scripts/machine/machine.ts";
import { StorageHost } from "./storage-host.ts";

const SERIAL = "0123456789abcdef012345678";
export const WWID = `36001405${SERIAL}`;
const UUID = "01234567-89ab-4def-8123-456789abcdef";
export const NVME_WWID = `uuid.${UUID}`;
const NQN = "nqn.2026-01.test:san";
const NVMET = "/sys/kernel/config/nvmet";
const TARGET = "iqn.2026-01.test:san";
const CONFIG = "/sys/kernel/config/target";
const BACKSTORE = `${CONFIG}/core/iblock_0/lun`;
const PORTAL_GROUP = `${CONFIG}/iscsi/${TARGET}/tpgt_1`;
const toTable = (mib: number): string => `--table '0 ${mib * 2048} linear /dev/vdb 0'`;
const MACHINE = { name: "san", memoryMib: 512, disks: [2 ** 33] };

type Network = NonNullable<MachineOptions["network"]>;

export abstract class SanTarget {
  readonly host: StorageHost;
  readonly portals: readonly string[];

  /** @param subnet the first three bytes of its addresses */
  protected constructor(host: StorageHost, subnet: string) {
    this.host = host;
    this.portals = [`${subnet}.90`, `${subnet}.91`];
  }

  /** Adds the tools that the host's image lacks. */
  install?(host: StorageHost): Promise<void>;

  abstract connect(machine: Machine, name: string, startDaemons: string): Promise<void>;

  async grow(sizeMib: number): Promise<void> {
    await this.host.machine.must(`dmsetup reload lun ${toTable(sizeMib)} && dmsetup resume lun`);
  }

  /** Holds up the writes to one block after the target has accepted them. */
  async delayWrites(offsetMib: number, delayMs: number): Promise<void> {
    const start = offsetMib * 2048;
    const end = offsetMib * 2048 + 8;
    const table = [
      `0 ${start} linear /dev/vdb 0`,
      `${start} 8 delay ${[0, delayMs, 0].map((ms) => `/dev/vdb ${start} ${ms}`).join(" ")}`,
      `${end} $(($(blockdev --getsz /dev/mapper/lun) - ${end})) linear /dev/vdb ${end}`,
    ];
    await this.host.machine.must(`echo "${table.join()}" | tr , '\\n' | dmsetup reload lun && dmsetup resume lun`);
  }

  /** Drops the host's packets to the first `count` portals, and to no others. */
  async cutPaths(machine: Machine, count: number): Promise<void> {
    await machine.must(
      ["ip route flush type blackhole", ...this.portals.slice(0, count).map((ip) => `ip route add blackhole ${ip}`)].join(" && "),
    );
  }

  protected async configure(sizeMib: number, lines: readonly string[]): Promise<void> {
    for (const line of [
      "ip link set eth0 up",
      ...this.portals.map((ip) => `ip addr add ${ip}/24 dev eth0`),
      `(mountpoint -q /sys/kernel/config || mount -t configfs none /sys/kernel/config) && dmsetup create lun ${toTable(sizeMib)}`,
      ...lines,
    ])
      await this.host.machine.must(line);
  }
}

/** iSCSI, with LIO. Unlike tgt, it implements PREEMPT AND ABORT. */
export class San extends SanTarget {
  static async boot(network: Network, subnet: string, sizeMib: number): Promise<San> {
    const san = new San(await StorageHost.boot({ ...MACHINE, network }), subnet);
    await san.host.machine.must("modprobe -a iscsi_target_mod target_core_iblock && mkdir -p /var/target/pr /etc/target/pr");
    await san.configure(sizeMib, [
      `mkdir -p ${BACKSTORE} ${PORTAL_GROUP}/lun/lun_0 && cd ${BACKSTORE}`,
      `echo udev_path=/dev/mapper/lun >control && echo 1 >enable && echo ${SERIAL} >wwn/vpd_unit_serial`,
      // Thin provisioning, with UNMAP.
      "echo 1 >attrib/emulate_tpu",
      `cd ${PORTAL_GROUP} && ln -s ${BACKSTORE} lun/lun_0/lun && echo 0 >attrib/authentication`,
      ...san.portals.map((ip) => `mkdir np/${ip}:3260`),
      "echo 1 >enable",
    ]);
    return san;
  }

  /** Does what docs/how-to/san.md asks of a host, but with time limits that suit emulation. */
  async connect(machine: Machine, name: string, startDaemons: string): Promise<void> {
    const initiator = `iqn.2026-01.test:${name}`;
    const acl = `${PORTAL_GROUP}/acls/${initiator}/lun_0`;
    await this.host.machine.must(`([ -e ${acl} ] || (mkdir -p ${acl} && ln -s ${PORTAL_GROUP}/lun/lun_0 ${acl}/lun))`);
    await machine.must(`echo InitiatorName=${initiator} >/etc/iscsi/initiatorname.iscsi`);
    await machine.must(String.raw`printf 'defaults {\n uxsock_timeout 120000\n}\n' >/etc/multipath.conf`);
    await machine.must(`modprobe -a iscsi_tcp sd_mod dm_multipath dm_service_time scsi_dh_alua && ${startDaemons}`);
    await machine.must(`iscsiadm -m discovery -t sendtargets -p ${this.portals[0]} && iscsiadm -m node --login && udevadm settle`);
  }
}

/** NVMe over TCP. */
export class NvmeSan extends SanTarget {
  static async boot(network: Network, subnet: string, sizeMib: number): Promise<NvmeSan> {
    const kernel = { modules: await ensureNvmeTargetKernel(), drivers: ["nvmet-tcp", "dm-delay"] };
    const san = new NvmeSan(await StorageHost.boot({ ...MACHINE, network, kernel }), subnet);
    await san.configure(sizeMib, [
      `mkdir -p ${NVMET}/subsystems/${NQN}/namespaces/1 && cd $_ && echo 1 >../../attr_allow_any_host`,
      `echo /dev/mapper/lun >device_path && echo ${UUID} >device_uuid && echo 1 >resv_enable && echo 1 >enable`,
      ...san.portals.flatMap((ip, i) => [
        `mkdir ${NVMET}/ports/${i + 1} && cd $_ && echo tcp >addr_trtype && echo ipv4 >addr_adrfam`,
        `echo ${ip} >addr_traddr && echo 4420 >addr_trsvcid && ln -s ${NVMET}/subsystems/${NQN} subsystems/`,
      ]),
    ]);
    return san;
  }

  override async install({ machine, work }: StorageHost): Promise<void> {
    await run(["tar", "-cf", `${work}/nvme.tar`, "-C", await ensureNvmeCli(), "usr/sbin", "usr/lib/x86_64-linux-gnu"]);
    await machine.must("tar -xf /mnt/nvme.tar -C /");
  }

  /** The host's ID follows from `name`. Left to itself, the host would give up on a path after 10 s. */
  async connect(machine: Machine, name: string): Promise<void> {
    const host = `--hostnqn=nqn.2026-01.test:$HOSTNAME --hostid=${hash("sha256", name).slice(0, 8)}${UUID.slice(8)}`;
    await machine.must("modprobe nvme-tcp");
    for (const ip of this.portals)
      await machine.must(`nvme connect -t tcp -a ${ip} -s 4420 -n ${NQN} ${host} --reconnect-delay=2 --ctrl-loss-tmo=10`);
    await machine.must(`udevadm wait --timeout=60 --settle /dev/disk/by-id/nvme-${NVME_WWID}`);
  }
}
