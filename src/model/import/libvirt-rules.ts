/**
 * The verdict on each element and `@attribute` of libvirt's domain XML (docs/how-to/other-clients.md#virsh). libvirt.ts maps the accepted ones.
 * An accepted setting lists its values, unless libvirt.ts passes any value on. So a value that is new is never taken for the default.
 */
import { accept, change, refuse, type Rule, warn } from "./verdicts.ts";

const UNIT = "(?:b|bytes|[KMGT](?:i?B)?)";
const DISK = "devices/disk";
const NIC = "devices/interface";
const TPM = "devices/tpm";
const VIRTIO = "virtio(?:-(?:non-)?transitional)?";
/** The enlightenments that every Windows VM gets. */
const HYPER_V = "(?:relaxed|vapic|spinlocks|vpindex|runtime|synic|stimer|reset|tlbflush|ipi)";

export const LIBVIRT_RULES: readonly Rule[] = [
  accept(String.raw`@type=(?:kvm|qemu) @id name uuid=(?:[\da-f]-?){32} title description
    (?:memory|currentMemory)=\d{1,15} (?:memory|currentMemory)/@unit=${UNIT} vcpu=\d{1,4} vcpu/@current=\d{1,4} vcpu/@placement=static
    (?:os|features|devices|cpu|clock|memoryBacking|pm)= on_poweroff=destroy on_reboot=restart on_crash=destroy
    os/@firmware=(?:bios|efi) os/type=hvm os/type/@arch os/type/@machine=(?:pc|q35)(?:-[\w.-]+)? os/(?:kernel|initrd|cmdline)
    os/boot/@dev=(?:hd|cdrom) os/firmware= os/firmware/feature/(?:@name=(?:secure-boot|enrolled-keys)|@enabled=(?:yes|no))
    os/loader/@(?:readonly|secure)=(?:yes|no) os/loader/@type=(?:pflash|rom) os/loader/@format=(?:raw|qcow2) os/loader=.*(?:OVMF|edk2).*
    features/(?:acpi|apic|pae|smm|hyperv)= features/smm/@state=on features/vmport/@state=off
    features/hyperv/(?:@mode=custom|${HYPER_V}/@state=on|spinlocks/@retries=\d+)
    clock/@offset=(?:utc|localtime) pm/[\w-]+/@enabled=no memoryBacking/hugepages=`),
  accept(String.raw`cpu/@mode=(?:custom|host-model|host-passthrough) cpu/@match=exact cpu/@check=(?:none|partial|full) cpu/@migratable=(?:on|off)
    cpu/model=.* cpu/model/@fallback=(?:allow|forbid) cpu/topology/@(?:sockets|cores|threads)=\d{1,4} cpu/topology/@(?:dies|clusters)=1`),
  accept(String.raw`${DISK}/@type=(?:file|volume|block) ${DISK}/@device=(?:disk|cdrom|floppy) ${DISK}/@model=${VIRTIO} ${DISK}/driver/@name=qemu
    ${DISK}/driver/@type=(?:raw|qcow2) ${DISK}/driver/@cache=(?:default|none|writeback|writethrough)
    ${DISK}/source/@(?:file|pool|volume|index) ${DISK}/source/@dev=/dev/.* ${DISK}/(?:source|backingStore|readonly|shareable)= ${DISK}/target/@dev
    ${DISK}/target/@bus=(?:virtio|sata|scsi|ide|nvme|pvscsi|fdc) ${DISK}/serial=.* ${DISK}/boot/@order=\d{1,4}
    ${DISK}/iotune/(?:total|read|write)_(?:bytes|iops)_sec=\d{1,15} devices/controller/(?:@type=scsi|@model=virtio-scsi)`),
  accept(String.raw`${NIC}/@type=(?:network|bridge|user) ${NIC}/mac/@address=[\da-f]{2}(?:[:-][\da-f]{2}){5} ${NIC}/mac/@type=(?:static|generated)
    ${NIC}/source/@(?:network|bridge|portid) ${NIC}/link/@state=up ${NIC}/backend/@type=(?:default|passt) ${NIC}/model/@type=[\w-]{1,40}
    ${NIC}/bandwidth/(?:in|out)bound/@average=\d{1,12}
    ${NIC}/vlan/@trunk=(?:yes|no) ${NIC}/vlan/tag/@id=\d{1,4} ${NIC}/vlan/tag/@nativeMode=untagged`),
  accept(String.raw`devices/\w+/alias devices/(?:serial|console)/@type=pty devices/(?:serial|console)/(?:@tty|source)
    devices/(?:serial|console)/target/(?:@port=0|@type=(?:isa-)?serial) devices/serial/target/model/@name=isa-serial devices/graphics/@type=vnc
    devices/memballoon/@model=${VIRTIO} devices/channel/target/(?:@name=org.qemu.guest_agent.0|@type=virtio|@state=(?:dis)?connected)
    devices/channel/@type=unix devices/channel/source ${TPM}/@model=tpm-crb ${TPM}/backend/(?:@type=emulator|@version=2.0|@persistent_state=(?:yes|no))
    devices/watchdog/@model=i6300esb devices/rng/@model=${VIRTIO} devices/rng/backend/@model=(?:random|builtin) devices/rng/backend=/dev/u?random`),

  change(`${TPM}/@model=tpm-tis`, "the TPM becomes a tpm-crb"),
  change(`${NIC}/vlan/tag/@nativeMode=tagged`, "the VLAN stays tagged, and the guest's untagged frames are dropped"),
  change(
    `${NIC}/virtualport/@type=openvswitch ${NIC}/virtualport/parameters/@interfaceid`,
    "the NIC is attached to a Linux bridge instead of Open vSwitch, and has only the VLANs that it lists",
  ),
  change("cpu/topology/@(?:dies|clusters)", "the CPUs are grouped only into sockets, cores and threads"),

  refuse(`${TPM}/backend/@version=1.2`, "roost emulates only TPM 2.0; change the version if the guest supports it"),
  refuse(`${DISK}/target/@bus=usb`, "roost has no USB disks; choose another bus"),
  refuse(`devices/hostdev ${NIC}/@type=hostdev`, "it passes host hardware through; remove it, then see `roost docs host-devices`"),
  refuse(
    "sysinfo os/smbios/@mode=(?:sysinfo|host)",
    "roost passes only the UUID to the guest; remove it unless a license or the guest's setup depends on it",
  ),
  refuse("commandline override", "roost passes no custom arguments to QEMU"),
  refuse("devices/(?:filesystem|shmem)", "roost shares no directories or memory with the host"),
  refuse(`${DISK}/@type=network ${DISK}/(?:auth|source/(?:@protocol|@name|host))`, "copy a network disk into a file, or use a pool"),
  refuse(`${DISK}/backingStore`, "the disk depends on another file; flatten it with `qemu-img convert`"),
  refuse(
    `${NIC}/(?:vlan|virtualport) ${NIC}/@type=.*`,
    "attach the NIC to a bridge or a network, and give it numeric VLAN tags if it needs any",
  ),
  warn(`${NIC}/filterref/@filter=clean-traffic ${NIC}/filterref/parameter`, "networks prevent spoofing, but host bridges do not"),
  refuse(`${NIC}/filterref`, "the VM would lose its packet filter; use a firewall instead"),

  warn("metadata", "other programs' metadata is not kept"),
  warn("os/nvram os/loader/@stateless", "the VM starts with new UEFI variables, and keeps them"),
  warn(`${TPM}/backend/(?:profile|active_pcr_banks|encryption|source|@debug)`, "roost sets up the VM's TPM itself"),
  warn(`${DISK}/(?:wwn|vendor|product)`, "the disk's name in the guest's /dev/disk/by-id changes"),
  warn(`${NIC}/(?:portForward|backend/@logFile)`, "the VM has no port forwards until you create them; see `roost docs port-forwards`"),
  warn(`os/boot/@dev=(?:network|fd) ${NIC}/boot os/(?:bootmenu|bios)`, "the VM boots from its disks and CDs"),
  warn("on_(?:poweroff|reboot|crash|lockfailure)", "a guest that reboots keeps running, and the VM's `restart` policy decides the rest"),
  warn(
    "devices/graphics/@type=spice devices/graphics devices/(?:video|sound|audio|redirdev|redirfilter|smartcard)",
    "`roost vm vnc` opens the VM's display, without sound or USB redirection",
  ),
  warn("devices/channel/@type=(?:spicevmc|spiceport|qemu-vdagent) devices/channel/target/@name=.*spice.*", "roost has no SPICE"),
  warn("devices/(?:serial|console|parallel)", "the VM has one serial port, which `roost vm console` opens"),
  warn(
    String.raw`devices/\w+/address devices/(?:emulator|controller|input|hub|memballoon|watchdog|panic|rng) features/hyperv/\w+ features/[\w-]+ clock/timer pm
    seclabel resource os/smbios/@mode=emulate genid ${NIC}/(?:target|rom) ${DISK}/target/@(?:tray|rotation_rate)`,
    "roost chooses this part of the virtual hardware",
  ),
  warn(
    String.raw`cpu/(?:@mode|@match|vendor|model/@vendor_id|feature|cache|numa|maxphysaddr) vcpu/@(?:cpuset|placement) vcpus cputune numatune memtune blkiotune iothreads iothreadids
    memoryBacking/(?:hugepages|nosharepages|locked|source|access|allocation|discard) memory/@dumpCore maxMemory
    ${DISK}/driver/@(?:cache|io|ioeventfd|event_idx|discard|discard_no_unref|detect_zeroes|copy_on_read|queues|queue_size|iothread|r?error_policy)
    ${DISK}/(?:@snapshot|driver/(?:iothreads|metadata_cache)|source/(?:@startupPolicy|seclabel)) ${NIC}/(?:driver|mtu|bandwidth)`,
    "roost does its own tuning; see `roost help vm-file` for what you can set",
  ),
];
