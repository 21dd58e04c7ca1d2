/** The verdict on each element and `@attribute` of libvirt's domain XML (docs/how-to/virsh.md). libvirt.ts maps the accepted ones. */
import { accept, refuse, type Rule, warn } from "./verdicts.ts";

const UNIT = "(?:b|bytes|[KMGT](?:i?B)?)";
const DISK = "devices/disk";
const NIC = "devices/interface";

export const LIBVIRT_RULES: readonly Rule[] = [
  accept(String.raw`@type=(?:kvm|qemu) @id name uuid=[\da-f-]{32,36} title description
    (?:memory|currentMemory)=\d{1,15} (?:memory|currentMemory)/@unit=${UNIT} vcpu=\d{1,4} vcpu/@current=\d{1,4} vcpu/@placement=static
    (?:os|features|devices|cpu|clock|memoryBacking|pm)= on_poweroff=destroy on_reboot=restart on_crash=destroy
    os/@firmware=(?:bios|efi) os/type=hvm os/type/@arch os/type/@machine=(?:pc|q35)(?:-[\w.-]+)? os/(?:kernel|initrd|cmdline)
    os/boot/@dev=(?:hd|cdrom) os/firmware os/loader/@(?:readonly|secure|type) os/loader=.*(?:OVMF|edk2).*
    features/(?:acpi|apic|pae|smm|hyperv) features/vmport/@state=off clock/@offset=(?:utc|localtime) pm/[\w-]+/@enabled=no
    cpu/@(?:match|check|migratable) cpu/@mode=(?:custom|host-model|host-passthrough) cpu/(?:model|vendor|topology)
    memoryBacking/hugepages=`),
  accept(String.raw`${DISK}/@type=(?:file|volume|block) ${DISK}/@device=(?:disk|cdrom|floppy) ${DISK}/driver/@name=qemu
    ${DISK}/driver/@type=(?:raw|qcow2) ${DISK}/driver/@cache=(?:default|none|writeback|writethrough)
    ${DISK}/source/@(?:file|pool|volume|index) ${DISK}/source/@dev=/dev/.* ${DISK}/(?:source|backingStore)= ${DISK}/target/@dev
    ${DISK}/target/@bus=(?:virtio|sata|scsi|ide|nvme|pvscsi|fdc) ${DISK}/(?:readonly|shareable|serial|boot)
    ${DISK}/iotune/(?:total|read|write)_(?:bytes|iops)_sec=\d{1,15}`),
  accept(String.raw`${NIC}/@type=(?:network|bridge|user) ${NIC}/mac ${NIC}/source/@(?:network|bridge|portid) ${NIC}/link/@state=up
    ${NIC}/model/@type=(?:virtio|e1000|e1000e|vmxnet3) ${NIC}/bandwidth/(?:in|out)bound/@average=\d{1,12}`),
  accept(String.raw`devices/\w+/alias devices/(?:serial|console)/@type=pty devices/(?:serial|console)/(?:@tty|source)
    devices/(?:serial|console)/target/(?:@port=0|@type=(?:isa-)?serial) devices/serial/target/model devices/graphics/@type=vnc
    devices/memballoon/@model=virtio devices/channel/target/@name=org.qemu.guest_agent.0 devices/channel/target/@(?:type|state)
    devices/channel/@type=unix devices/channel/source devices/tpm/@model devices/tpm/backend/(?:@type=emulator|@version=2.0)
    devices/watchdog/@model=i6300esb devices/rng/@model=virtio devices/rng/backend/@model=(?:random|builtin) devices/rng/backend=/dev/u?random`),

  refuse(`devices/hostdev ${NIC}/@type=hostdev`, "it passes host hardware through; remove it, then see `roost docs host-devices`"),
  refuse("commandline override", "roost passes no custom arguments to QEMU"),
  refuse("devices/(?:filesystem|shmem)", "roost shares no directories or memory with the host"),
  refuse(`${DISK}/@type=network ${DISK}/(?:auth|source/(?:@protocol|@name|host))`, "copy a network disk into a file, or use a pool"),
  refuse(`${DISK}/backingStore`, "the disk depends on another file; flatten it with `qemu-img convert`"),
  refuse(`${NIC}/(?:vlan|virtualport) ${NIC}/@type=.*`, "attach the NIC to a bridge or a network, which can have a VLAN"),
  warn(`${NIC}/filterref/@filter=clean-traffic ${NIC}/filterref/parameter`, "networks prevent spoofing, but host bridges do not"),
  refuse(`${NIC}/filterref`, "the VM would lose its packet filter; use a firewall instead"),

  warn("metadata", "other programs' metadata is not kept"),
  warn("os/nvram", "the VM starts with new UEFI variables"),
  warn(`os/boot/@dev=(?:network|fd) ${NIC}/boot os/(?:bootmenu|bios)`, "the VM boots from its disks and CDs"),
  warn("on_(?:poweroff|reboot|crash|lockfailure)", "a guest that reboots keeps running, and the VM's `restart` policy decides the rest"),
  warn(String.raw`${NIC}/model/@type=[\w-]+`, "the NIC is an e1000, for which most guests have a driver"),
  warn(
    "devices/graphics/@type=spice devices/graphics devices/(?:video|sound|audio|redirdev|smartcard)",
    "`roost vm vnc` opens the VM's display, without sound or USB redirection",
  ),
  warn("devices/channel/@type=spice(?:vmc|port) devices/channel/(?:source/@channel|target/@name=.*spice.*)", "roost has no SPICE"),
  warn("devices/(?:serial|console|parallel)", "the VM has one serial port, which `roost vm console` opens"),
  warn(
    String.raw`devices/\w+/address devices/(?:emulator|controller|input|hub|memballoon|watchdog|panic|rng) features clock/timer pm
    seclabel resource os/smbios/@mode=emulate genid ${NIC}/(?:target|rom)`,
    "roost chooses this part of the virtual hardware",
  ),
  warn(
    String.raw`cpu/(?:@mode|feature|cache|numa|maxphysaddr) vcpu/@(?:cpuset|placement) vcpus cputune numatune memtune blkiotune iothreads iothreadids
    memoryBacking/(?:hugepages|nosharepages|locked|source|access|allocation|discard) memory/@dumpCore maxMemory
    ${DISK}/driver/@(?:cache|io|discard|detect_zeroes|queues|iothread|error_policy) ${NIC}/(?:driver|mtu|bandwidth)`,
    "roost does its own tuning; see `roost help vm-file` for what you can set",
  ),
];
