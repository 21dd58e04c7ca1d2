/** Builds libvirt domain XML (libvirt.org/formatdomain.html) and reads back its mark. fast-xml-parser handles all escaping. */
import { isObject } from "../../../base/text/input-shape.ts";
import { type DiskAddress, diskSerial, type NetworkAddress } from "../../../model/volume/disk.ts";
import { XMLBuilder, XMLParser } from "fast-xml-parser";
import { damaged } from "../../../base/errors.ts";
import { needsQ35 } from "../../../model/vm/machine-layout.ts";
import type { DiskAttachment, DomainRef, DomainSpec, FirmwareSpec, NicAttachment } from "../../driver.ts";
import { FIRMWARE_FILES } from "../../firmware.ts";
import { domainName } from "../domain-mark.ts";
import { attribute, child } from "./capabilities.ts";
import { toIoTune } from "./hardware.ts";

const NAMESPACE = "urn:roost:domain:1";
/**
 * Size of the translation cache of an emulated guest. QEMU's default takes a gigabyte of address space for each guest. With 4 MiB a Linux guest
 * translates the same code again and again (7.8 s of CPU to boot, 2.1 s with 16). A whole distribution does so with 16, so larger guests get more.
 */
export const tcgCacheMib = (memoryMib: number): number => (memoryMib < 1_024 ? 16 : Math.min(256, Math.floor(memoryMib / 8)));

/** The content of the mark in a domain's metadata. */
export interface DomainMetadata extends DomainRef {
  clusterId: string;
  nodeId?: string;
  /** The VM's name as its owner wrote it. */
  name: string;
}

export interface DomainXmlOptions {
  /** True if guests really run with KVM here. Otherwise they are emulated (TCG). */
  kvm: boolean;
  /** True if KVM can give guests AMD's topology extensions. */
  hasTopoext?: boolean;
  emulatorPath: string;
  arch: string;
  /** Where the domain finds its TPM. Absent: it has none. */
  tpmSocket?: string;
  /** QEMU's user has the files that the guest writes, and libvirt must not change that (src/hypervisor/libvirt/file-ownership.ts). */
  isHandedOver?: boolean;
  hasIoUring?: boolean;
  /** Virtio and SCSI disks are served by a thread of their own, which the guest does not notice. */
  hasIoThread?: boolean;
}

/** What a disk or NIC takes from its host and its domain. */
export interface DeviceOptions extends Pick<DomainXmlOptions, "isHandedOver" | "hasIoUring" | "hasIoThread"> {
  /** The most vCPUs that the domain can have. Absent for an adopted one, whose NICs keep a single queue. */
  maxCpus?: number;
}

/** More queues cost interrupt vectors and host threads, and gain little. */
const MAX_NIC_QUEUES = 8;
const IO_THREAD = { "@_iothread": "1" };

/** libvirt's definition of `spec`; the caller has validated it. Memory in MiB, file paths absolute on the node. */
export function buildDomainXml(spec: DomainSpec, options: DomainXmlOptions): string {
  const features: Record<string, unknown> = { acpi: {}, apic: {} };
  // Without SMM, the guest could change the Secure Boot keys.
  if (spec.firmware?.kind === "uefi-secure") features["smm"] = { "@_state": "on" };
  const isForWindows = spec.os === "windows";
  if (isForWindows && options.kvm) features["hyperv"] = HYPER_V;
  // A hot-added vCPU needs a free region of the cache (`requireCacheRegions`), and a larger cache has more of them.
  const cacheMib = Math.max(tcgCacheMib(spec.memoryMib), Math.min(16 * (spec.maxCpus ?? 0), 256));
  if (!options.kvm) features["tcg"] = { "tb-cache": { "@_unit": "MiB", "#text": String(cacheMib) } };
  const isAdopted = spec.hardware !== undefined;
  const forDevices = { ...options, ...(!isAdopted && { maxCpus: spec.maxCpus ?? spec.cpus }) };
  const document = {
    domain: {
      "@_type": options.kvm ? "kvm" : "qemu",
      name: domainName(spec, spec.name),
      uuid: spec.vmId,
      title: spec.name,
      metadata: {
        "roost:domain": {
          "@_xmlns:roost": NAMESPACE,
          "@_cluster": spec.clusterId,
          ...(spec.nodeId === undefined ? {} : { "@_node": spec.nodeId }),
          "@_vm": spec.vmId,
          "@_generation": String(spec.generation),
          "@_name": spec.name,
          ...(isAdopted && { "@_adopted": "yes" }),
        },
      },
      memory: { "@_unit": "MiB", "#text": String(spec.memoryMib) },
      ...memoryBackingXml(spec),
      ...placementXml(spec),
      ...(options.hasIoThread === true && { iothreads: "1" }),
      ...(spec.ignitionPath !== undefined && { sysinfo: ignitionXml(spec.ignitionPath) }),
      os: osXml(spec, options),
      features,
      cpu: { ...cpuXml(spec, options), ...topologyXml(spec) },
      clock: {
        "@_offset": spec.clock === "local" ? "localtime" : "utc",
        ...(isForWindows ? { timer: options.kvm ? [...TIMERS, HYPER_V_CLOCK] : TIMERS } : {}),
      },
      on_poweroff: "destroy",
      on_reboot: "restart",
      // roost decides what happens next, by the VM's restart policy. libvirt must never start a domain by itself.
      on_crash: "destroy",
      ...(options.arch === "x86_64" && { pm: NO_SLEEP }),
      devices: {
        emulator: options.emulatorPath,
        controller: [
          { "@_type": "usb", "@_model": spec.screen === true ? "qemu-xhci" : "none" },
          ...(spec.disks.some((disk) => disk.bus === "scsi")
            ? [{ ...SCSI_CONTROLLER, ...(options.hasIoThread === true && { driver: IO_THREAD }) }]
            : []),
          ...(spec.disks.some((disk) => disk.bus === "pvscsi") ? [{ ...SCSI_CONTROLLER, "@_model": "vmpvscsi" }] : []),
          ...(needsQ35(spec) ? slotsXml(spec) : []),
        ],
        disk: spec.disks.map((one) => ({
          ...diskXml(one, forDevices),
          ...(spec.boot === null ? { boot: { "@_order": String(bootIndex(spec, one)) } } : {}),
        })),
        interface: spec.nics.map((nic) => nicXml(nic, forDevices)),
        ...serialXml(spec.serialLogPath),
        channel: AGENT_CHANNEL,
        ...(spec.screen === true ? SCREEN : {}),
        ...(spec.watchdog === true ? { watchdog: WATCHDOG } : {}),
        ...(options.tpmSocket === undefined ? {} : { tpm: tpmXml(options.tpmSocket) }),
        // The guest reports the pages that it frees, and QEMU returns them to the host. A huge page might then be taken when the guest needs it again.
        memballoon: { "@_model": "virtio", ...(spec.hugePages !== true && { "@_freePageReporting": "on" }) },
        ...(!isAdopted && { rng: { "@_model": "virtio", backend: { "@_model": "builtin" } } }),
        // Reports guest kernel panics. Without it, a panicked guest would appear to run forever.
        ...(options.arch === "x86_64" ? { panic: { "@_model": "isa" } } : {}),
      },
    },
  };
  return builder.build(document);
}

/** The XML of a single disk, for hot plug. */
export function buildDiskXml(disk: DiskAttachment, options: DeviceOptions): string {
  return builder.build({ disk: diskXml(disk, options) });
}

/** @param bus the PCI bus of the root port to plug it into */
export function buildNicXml(nic: NicAttachment, options: DeviceOptions, bus?: string): string {
  const address = { "@_type": "pci", "@_bus": bus, "@_slot": "0" };
  return builder.build({ interface: { ...nicXml(nic, options), ...(bus !== undefined && { address }) } });
}

/** Nobody can read a private secret back, and an ephemeral one is never written to disk. */
export function buildSecretXml(protocol: NetworkAddress["protocol"], uuid: string): string {
  const name = `roost-${uuid}`;
  const usage = protocol === "rbd" ? { "@_type": "ceph", name } : { "@_type": "iscsi", target: name };
  return builder.build({ secret: { "@_ephemeral": "yes", "@_private": "yes", uuid, usage } });
}

/** The drive with this target and nothing in it. */
export function emptyDriveXml(target: string, bus: string): string {
  const driver = { "@_name": "qemu", "@_type": "raw" };
  return builder.build({
    disk: { "@_type": "file", "@_device": "cdrom", driver, target: { "@_dev": target, "@_bus": bus }, readonly: {} },
  });
}

/** A disk, drive or NIC as libvirt describes it. `null`: libvirt does not say. */
export interface ParsedDevice {
  /** libvirt's own name for it. */
  alias: string;
  kind: "disk" | "drive" | "nic";
  /** The target of a disk, or the MAC address. */
  name: string;
  bus: string;
  /** False for a drive with nothing in it. */
  isFilled: boolean;
  bridge: string | null;
  /** The interface on the node. */
  port: string;
  /** A disk's limits, by libvirt's names. */
  ioTune?: Record<string, unknown> | null;
}

export function readDevices(xml: string): { devices: ParsedDevice[]; scsiModel: string | null } {
  const devices = child(parser.parse(xml), "domain", "devices");
  const all = (name: string): Record<string, unknown>[] => [devices?.[name]].flat().filter(isObject);
  const disks = all("disk").map((one): ParsedDevice => {
    const target = child(one, "target");
    return {
      alias: attribute(child(one, "alias"), "name"),
      kind: attribute(one, "device") === "cdrom" ? "drive" : "disk",
      name: attribute(target, "dev"),
      bus: attribute(target, "bus"),
      // After an eject, the element remains with only an index.
      isFilled: ["file", "dev", "protocol", "volume"].some((name) => attribute(child(one, "source"), name) !== ""),
      bridge: null,
      port: "",
      ioTune: child(one, "iotune"),
    };
  });
  const nics = all("interface").map((one): ParsedDevice => {
    const bridge = attribute(child(one, "source"), "bridge");
    return {
      alias: attribute(child(one, "alias"), "name"),
      kind: "nic",
      name: attribute(child(one, "mac"), "address"),
      bus: "",
      isFilled: true,
      bridge: bridge === "" ? null : bridge,
      port: attribute(child(one, "target"), "dev"),
    };
  });
  const scsi = all("controller").find((one) => attribute(one, "type") === "scsi");
  return { devices: [...disks, ...nics], scsiModel: scsi === undefined ? null : attribute(scsi, "model") };
}

/** `<vcpu>`, and where the vCPUs, QEMU's own threads and the memory may be (formatdomain.html, CPU Tuning and NUMA Node Tuning). */
function placementXml(spec: DomainSpec): Record<string, unknown> {
  const placement = spec.cpuPlacement ?? null;
  const { maxCpus = spec.cpus } = spec;
  const count = { ...(maxCpus > spec.cpus && { "@_current": String(spec.cpus) }), "#text": String(maxCpus) };
  if (placement === null) return { vcpu: count };
  const cpuset = formatCpuList(placement.cpus);
  const vcpu = { "@_placement": "static", "@_cpuset": cpuset, ...count };
  if (placement.kind === "shared") return { vcpu };
  const { cpus, numaNode } = placement;
  // The scheduler counts huge pages for the whole host, and any VM that is not pinned may have taken those of this NUMA node.
  const mode = spec.hugePages === true ? "preferred" : "strict";
  return {
    vcpu,
    cputune: {
      vcpupin: cpus.map((cpu, i) => ({ "@_vcpu": String(i), "@_cpuset": String(cpu) })),
      // Otherwise QEMU's own threads would run on CPUs that belong to other VMs.
      emulatorpin: { "@_cpuset": cpuset },
    },
    ...(numaNode === null ? {} : { numatune: { memory: { "@_mode": mode, "@_nodeset": String(numaNode) } } }),
  };
}

/** `0-3,8` of numbers in any order. */
export function formatCpuList(cpus: readonly number[]): string {
  const parts: string[] = [];
  const sorted = [...cpus].sort((a, b) => a - b);
  for (let i = 0; i < sorted.length;) {
    let end = i;
    while (end + 1 < sorted.length && sorted[end + 1] === sorted[end]! + 1) end++;
    parts.push(end === i ? String(sorted[i]) : `${sorted[i]}-${sorted[end]}`);
    i = end + 1;
  }
  return parts.join(",");
}

/** Without a model, the guest gets the host's with KVM, and the same model on every host with emulation. */
function cpuXml({ cpu = null, threads = 1 }: DomainSpec, { kvm, hasTopoext }: DomainXmlOptions): Record<string, unknown> {
  // An AMD CPU describes its threads only with topoext, which QEMU does not enable by itself.
  const topoext = threads > 1 && hasTopoext === true ? ["topoext"] : [];
  const features = [...new Set([...(cpu?.features ?? []), ...topoext])].map((name) => ({ "@_policy": "require", "@_name": name }));
  const wanted = features.length === 0 ? {} : { feature: features };
  const model = cpu?.model ?? null;
  if (model === "host") return { "@_mode": kvm ? "host-passthrough" : "maximum", ...wanted };
  if (model === null && kvm) return { "@_mode": "host-model", ...wanted };
  // What the node has not reported must be available, or the start fails. libvirt 9 would also refuse some models that QEMU has listed as usable,
  // because its own definitions of the models have features that QEMU has dropped, such as mpx.
  const check = cpu === null || cpu.isBaseline === true ? "none" : "partial";
  const fallback = model === null ? "allow" : "forbid";
  // QEMU cannot emulate topoext, and its default model is an AMD one.
  const vendor = model === null && threads > 1 ? { "@_vendor_id": "GenuineIntel" } : {};
  return {
    "@_mode": "custom",
    "@_match": "exact",
    "@_check": check,
    model: { "@_fallback": fallback, ...vendor, "#text": model ?? "qemu64" },
    ...wanted,
  };
}

/** Without this element every vCPU is a socket, and desktop editions of Windows use only two sockets. */
function topologyXml({ cpus, maxCpus = cpus, sockets, threads = 1 }: DomainSpec): Record<string, unknown> {
  if (sockets === undefined) return {};
  return { topology: { "@_sockets": String(sockets), "@_cores": String(maxCpus / sockets / threads), "@_threads": String(threads) } };
}

/**
 * A desktop guest would go to sleep when it is idle, and stop serving. With hibernation, Windows would leave its file systems in use when it shuts
 * down (Fast Startup).
 */
const NO_SLEEP = { "suspend-to-mem": { "@_enabled": "no" }, "suspend-to-disk": { "@_enabled": "no" } };
/** The channel to the QEMU guest agent. libvirt chooses the host-side socket. */
const AGENT_CHANNEL = { "@_type": "unix", target: { "@_type": "virtio", "@_name": "org.qemu.guest_agent.0" } };
/** This model is available on every PC machine type. On expiry the VM counts as crashed, and its restart policy applies. */
const WATCHDOG = { "@_model": "i6300esb", "@_action": "poweroff" };
/**
 * A display that works without guest drivers, and VNC on a unix socket that libvirt names. A tablet reports absolute positions; with a mouse,
 * the pointers in the viewer and the guest would drift apart.
 */
const SCREEN = {
  input: { "@_type": "tablet", "@_bus": "usb" },
  graphics: { "@_type": "vnc", listen: { "@_type": "socket" } },
  video: { model: { "@_type": "vga" } },
};
/** For hot plugged devices, and for those that every VM has. */
const FREE_SLOTS = 10;
/** From memfd, which needs no hugetlbfs mount. */
const HUGE_PAGES = { hugepages: { page: { "@_size": "2048", "@_unit": "KiB" } }, source: { "@_type": "memfd" } };

/** Ubuntu merges equal pages of all VMs (KSM), and the time of a write to one tells a guest what others hold. Huge pages are never merged. */
function memoryBackingXml({ hugePages, isTenantOwned }: DomainSpec): Record<string, unknown> {
  if (hugePages === true) return { memoryBacking: HUGE_PAGES };
  return isTenantOwned === true ? { memoryBacking: { nosharepages: "" } } : {};
}
const SCSI_CONTROLLER = { "@_type": "scsi", "@_index": "0", "@_model": "virtio-scsi" };

const ON = { "@_state": "on" };
/**
 * Hyper-V enlightenments, which Windows uses instead of slow emulated devices (QEMU docs/system/i386/hyperv.rst). These need no special CPU
 * support, so the VM can migrate. `relaxed` also prevents blue screens when the node is busy. They require KVM.
 */
const HYPER_V = {
  "@_mode": "custom",
  relaxed: ON,
  vapic: ON,
  // The number of tries that Microsoft recommends.
  spinlocks: { ...ON, "@_retries": "8191" },
  vpindex: ON,
  runtime: ON,
  synic: ON,
  stimer: ON,
  reset: ON,
  tlbflush: ON,
  ipi: ON,
};
const HYPER_V_CLOCK = { "@_name": "hypervclock", "@_present": "yes" };
/** With these Windows neither loses time when ticks come late, nor reads a slow clock. */
const TIMERS = [
  { "@_name": "rtc", "@_tickpolicy": "catchup" },
  { "@_name": "pit", "@_tickpolicy": "delay" },
  { "@_name": "hpet", "@_present": "no" },
];

function osXml(spec: DomainSpec, options: DomainXmlOptions): Record<string, unknown> {
  // The i440fx machine boots fastest when it is emulated, and it has an IDE bus.
  const type = { type: { "@_arch": options.arch, "@_machine": needsQ35(spec) ? "q35" : "pc", "#text": "hvm" } };
  if (spec.firmware !== undefined) return uefiXml(spec.firmware, options);
  if (spec.boot === null) return type;
  const { kernelPath, initrdPath, cmdline } = spec.boot;
  return { ...type, kernel: kernelPath, ...(initrdPath === null ? {} : { initrd: initrdPath }), ...(cmdline === "" ? {} : { cmdline }) };
}

/** Secure boot needs the q35 machine. All VMs with UEFI have it, so that secure boot can be switched on later. */
function uefiXml({ kind, nvram }: FirmwareSpec, { arch, isHandedOver }: DomainXmlOptions): Record<string, unknown> {
  const secure = kind === "uefi-secure" ? { "@_secure": "yes" } : {};
  return {
    type: { "@_arch": arch, "@_machine": "q35", "#text": "hvm" },
    loader: { "@_readonly": "yes", ...secure, "@_type": "pflash", "#text": FIRMWARE_FILES[kind].code },
    nvram: nvram.kind === "file" && isHandedOver !== true ? nvram.path : { "@_type": sourceType(nvram), ...sourceXml(nvram, true) },
  };
}

function tpmXml(socket: string): Record<string, unknown> {
  const source = { "@_type": "unix", "@_mode": "connect", "@_path": socket };
  return { "@_model": "tpm-crb", backend: { "@_type": "external", source } };
}

/** A q35 machine can only hot plug into free root ports, which cannot be added later. */
function slotsXml({ disks, nics, hardware }: DomainSpec): Record<string, unknown>[] {
  const forRng = hardware === undefined ? 1 : 0;
  const length = disks.length + nics.length + forRng + FREE_SLOTS;
  const slot = { "@_type": "pci", "@_model": "pcie-root-port" };
  return [{ "@_type": "pci", "@_index": "0", "@_model": "pcie-root" }, ...Array.from({ length }, () => slot)];
}

/**
 * After the VM's explicit boot order, the firmware tries disks, CD-ROMs and then floppies. So an installer boots while the disk is empty, and
 * the installed system boots afterwards. Devices without a boot index are never tried.
 */
function bootIndex({ disks, bootOrder = [] }: DomainSpec, one: DiskAttachment): number {
  const inOrder = [...bootOrder, "disk", "cdrom", "floppy"].flatMap((name) =>
    disks.filter(({ target, device }) => name === target || name === device),
  );
  return [...new Set(inOrder)].indexOf(one) + 1;
}

/** Older releases of Flatcar look only under their own name. */
function ignitionXml(path: string): Record<string, unknown> {
  const entry = ["com.coreos", "org.flatcar-linux"].map((vendor) => ({ "@_name": `opt/${vendor}/config`, "@_file": path }));
  return { "@_type": "fwcfg", entry };
}

const KEEP_OWNER = { seclabel: { "@_model": "dac", "@_relabel": "no" } };

export function isReadonly({ readonly, device }: DiskAttachment): boolean {
  return readonly || device === "cdrom";
}

/**
 * A direct write through io_uring can outlive its process, and a disk keeps this setting when it moves to a shared pool. So io_uring is only for buffered
 * files. A process waits for native AIO when it exits. Shared files keep QEMU's thread pool, because native AIO blocks the thread that submits while an
 * NFS server is away. So do CD drives, whose medium can change.
 */
function aioXml({ source, device, isLocal, cache }: DiskAttachment, { hasIoUring }: DeviceOptions): Record<string, unknown> {
  const isLocalFile = source.kind === "file" && isLocal === true;
  if (device !== "disk") return {};
  if (cache === "none") return source.kind === "block" || isLocalFile ? { "@_io": "native" } : {};
  return isLocalFile && hasIoUring === true ? { "@_io": "io_uring" } : {};
}

function diskXml(attachment: DiskAttachment, options: DeviceOptions): Record<string, unknown> {
  const cache = attachment.cache === "default" ? {} : { "@_cache": attachment.cache };
  const readonly = isReadonly(attachment);
  const { source, backing } = attachment;
  // hardware.ts turns the virtio device of an NVMe disk into an NVMe controller.
  const bus = attachment.bus === "nvme" ? "virtio" : attachment.bus === "pvscsi" ? "scsi" : attachment.bus;
  // Pause the guest on an I/O error or a full disk instead of passing it the error. The problem is then visible, and the guest can resume.
  // An attached backup is not worth pausing a guest for, and QEMU's floppy drive has no such setting.
  const onError = attachment.device === "floppy" ? {} : { "@_error_policy": source.kind === "nbd" ? "report" : "stop" };
  // Return discarded and zeroed blocks to the pool.
  // Zeros would become WRITE SAME commands over iSCSI, which tgt writes to Ceph one sector at a time.
  const detectsZeros = source.kind === "network" && source.protocol === "iscsi" ? {} : { "@_detect_zeroes": "unmap" };
  // Discards fragment a qcow2 image, until it outgrows its device.
  const isThick = attachment.thick === true || (source.kind === "block" && source.format === "qcow2");
  const givesBack = readonly || isThick ? {} : { "@_discard": "unmap", ...detectsZeros };
  // QEMU gives a virtio disk one queue for each vCPU by itself.
  const thread = options.hasIoThread === true && attachment.bus === "virtio" ? IO_THREAD : {};
  return {
    "@_type": sourceType(source),
    "@_device": attachment.device,
    driver: { "@_name": "qemu", "@_type": source.format, ...cache, ...onError, ...givesBack, ...aioXml(attachment, options), ...thread },
    ...sourceXml(source, options.isHandedOver === true && !readonly),
    // This prevents QEMU from reading a backing file from the image. A guest with access to the image could have written any path there after the
    // check.
    backingStore:
      backing === undefined ? {} : { "@_type": "network", format: { "@_type": "raw" }, ...sourceXml(backing, false), backingStore: {} },
    target: { "@_dev": attachment.target, "@_bus": bus },
    // A pvscsi controller has many targets, but only one LUN on each.
    ...(attachment.bus === "pvscsi" && {
      address: { "@_type": "drive", "@_controller": "0", "@_target": String(attachment.target.charCodeAt(2) - 97), "@_unit": "0" },
    }),
    ...(attachment.limits && { iotune: Object.fromEntries(toIoTune(attachment.limits).filter(([, value]) => value > 0)) }),
    // On other buses QEMU makes up a serial number, by which guests may have mounted the disk.
    ...(bus === "virtio" || attachment.serial !== undefined ? { serial: diskSerial(attachment) } : {}),
    ...(readonly ? { readonly: {} } : {}),
    ...(attachment.shareable === true ? { shareable: {} } : {}),
  };
}

function sourceType({ kind }: DiskAddress): string {
  return kind === "nbd" ? "network" : kind;
}

function sourceXml(address: DiskAddress, keepsOwner: boolean): Record<string, unknown> {
  if (address.kind === "file") return { source: { "@_file": address.path, ...(keepsOwner ? KEEP_OWNER : {}) } };
  if (address.kind === "block") return { source: { "@_dev": address.path } };
  if (address.kind === "nbd")
    return {
      source: { "@_protocol": "nbd", "@_name": address.exportName, host: { "@_transport": "unix", "@_socket": address.socketPath } },
    };
  const { protocol, name, hosts, auth, initiator } = address;
  const secret = { "@_type": protocol === "rbd" ? "ceph" : "iscsi", "@_uuid": auth?.secretId };
  return {
    source: {
      "@_protocol": protocol,
      "@_name": name,
      host: hosts.map((host) => ({ "@_name": host.name, "@_port": String(host.port) })),
      ...(auth === undefined ? {} : { auth: { "@_username": auth.user, secret } }),
      ...(initiator === undefined ? {} : { initiator: { iqn: { "@_name": initiator } } }),
    },
  };
}

function nicXml({ mac, bridge, model, port, mtu }: NicAttachment, { maxCpus = 1 }: DeviceOptions): Record<string, unknown> {
  const queues = model === "virtio" && bridge !== null ? Math.min(maxCpus, MAX_NIC_QUEUES) : 1;
  return {
    "@_type": bridge === null ? "user" : "bridge",
    mac: { "@_address": mac },
    ...(bridge === null ? {} : { source: { "@_bridge": bridge } }),
    ...(port === undefined ? {} : { target: { "@_dev": port } }),
    model: { "@_type": model },
    ...(queues > 1 && { driver: { "@_queues": String(queues) } }),
    ...(mtu === undefined ? {} : { mtu: { "@_size": String(mtu) } }),
    // No VM boots from a virtual network, and the boot ROM would take a second of each emulated boot.
    ...(port === undefined ? {} : { rom: { "@_enabled": "no" } }),
  };
}

function serialXml(logPath: string | null): Record<string, unknown> {
  const log = logPath === null ? {} : { log: { "@_file": logPath, "@_append": "on" } };
  return {
    serial: { "@_type": "pty", ...log, target: { "@_port": "0" } },
    console: { "@_type": "pty", target: { "@_type": "serial", "@_port": "0" } },
  };
}

/** The mark in a domain's XML, or null if the domain is not roost's. Throws `damaged` for a mark that cannot be read. */
export function readMark(xml: string): DomainMetadata | null {
  const metadata = child(parser.parse(xml), "domain", "metadata");
  if (metadata === null) return null;
  for (const [key, value] of Object.entries(metadata)) {
    const attributes = child(Array.isArray(value) ? value[0] : value);
    const [prefix] = key.includes(":") ? key.split(":") : [""];
    const declaration = prefix === "" ? "@_xmlns" : `@_xmlns:${prefix}`;
    if (attributes === null || attributes[declaration] !== NAMESPACE) continue;
    const text = (name: string): string => attribute(attributes, name);
    const generation = Number(text("generation"));
    if (text("vm") === "" || text("cluster") === "" || !Number.isSafeInteger(generation) || generation < 0) {
      throw damaged(`the roost metadata of domain ${String(child(parser.parse(xml), "domain")?.["name"])}`);
    }
    const node = text("node") === "" ? {} : { nodeId: text("node") };
    return { clusterId: text("cluster"), ...node, vmId: text("vm"), generation, name: text("name") };
  }
  return null;
}

const builder = new XMLBuilder({ ignoreAttributes: false, format: true, suppressEmptyNode: true, suppressBooleanAttributes: false });
const parser = new XMLParser({ ignoreAttributes: false, parseTagValue: false, parseAttributeValue: false });
