/**
 * What the programs that roost starts may do. A program that names no row here runs as a user of its own, without capabilities, and sees only
 * the installed software: no other file of the host, no network, and none of this process's environment (jail.ts).
 *
 * Each privilege is given with its reason. docs/reference/programs.md is generated from this table, and scripts/tidy/programs.ts checks that
 * only the files in `usedIn` name a row.
 */

/** A sentence for the reader of docs/reference/programs.md. */
type Reason = string;

/** As in capabilities(7). */
export type Capability =
  | "chown"
  | "dac_override"
  | "fowner"
  | "kill"
  | "net_admin"
  | "net_bind_service"
  | "net_raw"
  | "setgid"
  | "setpcap"
  | "setuid"
  | "sys_admin"
  | "sys_chroot"
  | "sys_resource";

interface Declaration {
  purpose: string;
  /** What it may start. `CHOSEN_BY_HOST` is for a path that the host's owner has configured or installed. */
  programs: readonly string[];
  /** The files under src/ that may name this row. */
  usedIn: readonly string[];
}

export interface Confined extends Declaration {
  unconfined?: undefined;
  /** Keeps user ID 0, but only the capabilities below. */
  root?: Reason;
  capabilities?: Partial<Record<Capability, Reason>>;
  /** The caller's network namespace, with the host's resolver and CA certificates. */
  network?: Reason;
  /** Pseudo-terminals of its own. */
  terminals?: Reason;
  /** The caller may pass it the files of one operation. */
  files?: Reason;
  /** Through share-with-jail.ts, for which the host's mounts stay in its namespace, outside its chroot. */
  getsFilesLater?: true;
  /** Paths of the host, which are skipped if missing. One that ends with a slash is created. */
  reads?: Readonly<Record<string, Reason>>;
  writes?: Readonly<Record<string, Reason>>;
  /** Inherited from this process, if set. The program can read a file that one of them names. */
  environment?: { variables: readonly string[]; reason: Reason };
  /** A PID namespace: it sees no other process, and nothing that it starts outlives it. It then ignores a SIGTERM that it does not handle. */
  hidesProcesses?: true;
  limits?: { memoryBytes: number; fileBytes?: number };
}

export interface Unconfined extends Declaration {
  /** It runs as this process's user, and can do whatever this process can. */
  unconfined: Reason;
  environment?: { variables: "all"; reason: Reason };
}

declare const DECLARED: unique symbol;

/** A row of `PRIVILEGES`. Nothing else has this type. */
export type Privileges = (Confined | Unconfined) & { readonly [DECLARED]: true };

/** The privileges of a program that names no row. */
export type NoPrivileges = Privileges & { programs: readonly string[] };

/** A program that the row allows, and its arguments. */
export type Command<P extends Privileges = Privileges> = readonly [P["programs"][number], ...string[]];

export const CHOSEN_BY_HOST: readonly string[] = [];

function declare<const T extends Record<string, Confined | Unconfined>>(rows: T): { [Name in keyof T]: T[Name] & Privileges } {
  return rows as { [Name in keyof T]: T[Name] & Privileges };
}

const GIB = 2 ** 30;
const OPENS_GIVEN_FILES = { dac_override: "It opens the files that it is given, whoever owns them." };
const FOR_NFS = "An NFS server checks the user ID, and knows nothing of capabilities.";
const CONFIGURES_NETWORK = { network: "It configures that network.", capabilities: { net_admin: "Netlink requires it." } };
const PROXY_VARIABLES = ["http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
const CURL_SETTINGS = { variables: [...PROXY_VARIABLES, "CURL_CA_BUNDLE"], reason: "The host may need a proxy or a private CA." };
const PROXY_SETTINGS = { variables: PROXY_VARIABLES, reason: "The host may need a proxy." };
const OWN_DIRECTORY = "The program, and its settings in `/etc/roost/programs/NAME`.";
const CEPH_HOST_PATHS = {
  reads: {
    "/etc/passwd": "It looks up the user `ceph`.",
    "/etc/group": "It looks up the group `ceph`.",
    "/etc/os-release": "It reports the distribution.",
    "/proc": "It reads the host's memory and CPUs.",
    "/sys": "It reads the type and queues of its disk.",
  },
  writes: { "/dev": "An OSD's disk may return under another name." },
};

export const PRIVILEGES = declare({
  // Programs that talk to other parties.
  acmeClient: {
    purpose: "Order a certificate",
    programs: ["lego"],
    usedIn: ["network/edge/certificates.ts"],
    hidesProcesses: true,
    network: "It calls the CA, and the DNS provider for DNS-01.",
    files: "A new directory, with the account's key.",
    capabilities: OPENS_GIVEN_FILES,
    environment: {
      variables: [...PROXY_VARIABLES, "LEGO_CA_CERTIFICATES", "LEGO_CA_SYSTEM_CERT_POOL", "SSL_CERT_FILE"],
      reason: "The host may need a proxy or a private CA.",
    },
  },
  webRequest: {
    purpose: "Fetch a list of images, or the start of an image",
    programs: ["curl"],
    usedIn: ["storage/images/curl.ts"],
    network: "It calls the web server.",
    environment: CURL_SETTINGS,
  },
  download: {
    purpose: "Download an image into a pool, with curl and dd",
    programs: ["bash"],
    usedIn: ["storage/images/curl.ts"],
    root: FOR_NFS,
    hidesProcesses: true,
    network: "It calls the web server.",
    files: "The new file, and the socket of a transfer from another node.",
    capabilities: OPENS_GIVEN_FILES,
    environment: CURL_SETTINGS,
  },
  signatureCheck: {
    purpose: "Verify a list of images",
    programs: ["gpgv"],
    usedIn: ["storage/images/cloud-images.ts"],
    files: "The list, its signature and the keyring.",
    capabilities: OPENS_GIVEN_FILES,
  },
  fenceAgent: {
    purpose: "Power off a node with a fence agent",
    programs: CHOSEN_BY_HOST,
    usedIn: ["fencing/fence-agent.ts"],
    network: "It calls the power device.",
    terminals: "Many agents control ssh or telnet through one.",
    files: OWN_DIRECTORY,
    capabilities: OPENS_GIVEN_FILES,
    reads: {
      "/etc/cluster/fence_xvm.key": "fence_xvm signs its requests with it.",
      "/etc/ssh/ssh_config": "Older devices need older algorithms.",
      "/etc/ssh/ssh_config.d": "Older devices need older algorithms.",
      "/etc/ssh/ssh_known_hosts": "ssh recognizes the device.",
    },
  },

  // Plugins and probes.
  plugin: {
    purpose: "Ask a plugin what it provides, or call a cloud plugin",
    programs: CHOSEN_BY_HOST,
    usedIn: ["hypervisor/script/plugin.ts"],
    network: "It calls its provider.",
    files: OWN_DIRECTORY,
    capabilities: OPENS_GIVEN_FILES,
    environment: PROXY_SETTINGS,
  },
  transferPlugin: {
    purpose: "Download an image with a plugin",
    programs: CHOSEN_BY_HOST,
    usedIn: ["hypervisor/script/plugin.ts"],
    root: FOR_NFS,
    hidesProcesses: true,
    network: "It calls the image's server.",
    files: `The new file. ${OWN_DIRECTORY}`,
    capabilities: OPENS_GIVEN_FILES,
    environment: PROXY_SETTINGS,
  },
  hostProbe: {
    purpose: "Run a host probe, or a probe plugin",
    programs: CHOSEN_BY_HOST,
    usedIn: ["agent/node/custom-probes.ts", "hypervisor/script/plugin.ts"],
    network: "It may describe the host's interfaces.",
    files: "The files of the probes directory, or the plugin and its settings.",
    reads: Object.fromEntries(
      ["/dev", "/etc", "/opt", "/proc", "/run/systemd/resolve", "/sys"].map((path) => [
        path,
        "It describes the host, as far as an ordinary user can.",
      ]),
    ),
  },
  computePlugin: {
    purpose: "Run VMs with a plugin",
    programs: CHOSEN_BY_HOST,
    usedIn: ["hypervisor/script/plugin.ts"],
    unconfined: "It controls the hypervisor, and hands it the host's disks and networks.",
  },

  // Networks.
  networkTool: {
    purpose: "Configure and query interfaces, routes, firewalls and sockets",
    programs: ["ip", "bridge", "nft", "ss", "cat", "sh", "setsid"],
    usedIn: [
      "agent/ceph/daemons.ts",
      "daemon/host/preflight.ts",
      "hypervisor/libvirt/limits.ts",
      "network/edge/host-port.ts",
      "network/edge/namespace.ts",
      "network/flush-guard.ts",
      "network/linux.ts",
      "network/neighbor.ts",
      "network/vlan-ports.ts",
    ],
    ...CONFIGURES_NETWORK,
    writes: { "/proc/sys/net": "It sets the interfaces' options." },
  },
  edgePort: {
    purpose: "Connect an edge's network namespace to the host",
    programs: ["ip"],
    usedIn: ["network/edge/namespace.ts"],
    ...CONFIGURES_NETWORK,
    files: "That namespace.",
  },
  hostNetworkSettings: {
    purpose: "Turn on forwarding, and let VM traffic through the host's iptables rules",
    programs: ["sh"],
    usedIn: ["network/linux.ts"],
    network: CONFIGURES_NETWORK.network,
    files: "The directory in which it notes the host's previous settings.",
    capabilities: { ...CONFIGURES_NETWORK.capabilities, net_raw: "iptables-legacy requires it.", ...OPENS_GIVEN_FILES },
    reads: { "/sys/class/net": "It looks for the host's bridges.", "/sys/devices": "The interfaces are links to there." },
    writes: { "/proc/sys/net": "It turns on forwarding.", "/run/xtables.lock": "iptables-legacy takes turns with other programs." },
  },
  wireguard: {
    purpose: "Configure WireGuard, and run it where the kernel lacks it",
    programs: ["ip", "wg", "sh", "setsid"],
    usedIn: ["network/wireguard.ts"],
    network: CONFIGURES_NETWORK.network,
    capabilities: {
      ...CONFIGURES_NETWORK.capabilities,
      net_bind_service: "A VPN may use a port below 1024.",
      dac_override: "wg opens the socket of wireguard-go.",
    },
    writes: {
      "/dev/net/tun": "wireguard-go creates its interface with it.",
      "/proc/sys/net": "It turns on forwarding.",
      "/var/run/wireguard/": "The sockets of wireguard-go.",
    },
  },
  dhcpServer: {
    purpose: "Serve DHCP and DNS to guests",
    programs: ["dnsmasq"],
    usedIn: ["network/dhcp-servers.ts"],
    network: "It serves a bridge, and forwards queries.",
    files: "Its settings, read-only.",
    capabilities: {
      net_admin: "It adds a guest to the ARP table before it replies.",
      net_bind_service: "DNS and DHCP use ports below 1024.",
      net_raw: "It sends router advertisements, and pings an address before it offers it.",
    },
    reads: { "/proc/sys/net": "Router advertisements carry the interface's hop limit and MTU." },
  },
  loadBalancer: {
    purpose: "Run a load balancer",
    programs: ["haproxy"],
    usedIn: ["network/edge/haproxy.ts"],
    root: "It reads its settings as root. Before it serves, it enters an empty directory and becomes `nobody`, without capabilities.",
    network: "It serves in the load balancer's own namespace.",
    files: "Its directory, with its settings, certificates and control socket.",
    capabilities: {
      kill: "It tells its predecessor to finish.",
      net_bind_service: "It listens on ports below 1024.",
      setgid: "It becomes `nobody`.",
      setuid: "It becomes `nobody`.",
      sys_chroot: "It enters the empty directory.",
      sys_resource: "It raises its limit of open files.",
    },
  },

  // Volumes.
  volumeTool: {
    purpose: "Create, copy, check or serve a volume in a file or on a device",
    programs: ["qemu-img", "qemu-io", "qemu-nbd", "cp", "dd", "sync", "sha256sum", "sha512sum"],
    usedIn: ["storage/confine.ts"],
    root: FOR_NFS,
    files: "The volumes of its operation.",
    capabilities: OPENS_GIVEN_FILES,
  },
  networkVolumeTool: {
    purpose: "Create, copy, check or serve a volume in Ceph or on an iSCSI target",
    programs: ["qemu-img", "qemu-io", "qemu-nbd", "cp", "dd", "sync", "sha256sum", "sha512sum"],
    usedIn: ["storage/confine.ts"],
    root: FOR_NFS,
    network: "It calls the storage.",
    files: "The volumes of its operation, and their keys.",
    capabilities: OPENS_GIVEN_FILES,
  },
  foreignImage: {
    purpose: "Unpack and convert an image from another product",
    programs: ["qemu-img", "qemu-nbd", "lzop", "bash", "sh"],
    usedIn: ["storage/import/sandbox.ts"],
    root: FOR_NFS,
    files: "The image, and the file that it is converted to.",
    capabilities: OPENS_GIVEN_FILES,
    limits: { memoryBytes: 2 * GIB },
  },
  guestFiles: {
    purpose: "Read files from a backup or a snapshot with libguestfs",
    programs: ["perl"],
    usedIn: ["storage/backup/guest-files.ts"],
    files: "The appliance, the sockets of the disks, a new directory, and /dev/kvm.",
    capabilities: OPENS_GIVEN_FILES,
    // A hostile appliance could otherwise fill the host's memory, or its disk with the overlays in which it replays journals.
    limits: { memoryBytes: 3 * GIB, fileBytes: 2 * GIB },
    hidesProcesses: true,
  },
  fileTool: {
    purpose: "Read a log or the signatures on a disk, or format a swap file",
    programs: ["ceph-bluestore-tool", "head", "mkswap", "tail", "wipefs"],
    usedIn: [
      "agent/ceph/disks.ts",
      "agent/ceph/osd.ts",
      "agent/vm/disks/swap.ts",
      "base/process/services.ts",
      "daemon/systemd/logs.ts",
      "storage/block/host.ts",
      "storage/block/recognize.ts",
    ],
    files: "That file or disk, or the directories of the logs.",
    capabilities: OPENS_GIVEN_FILES,
    reads: { "/sys": "It asks whether a device is a disk or a partition." },
  },
  lunAttributes: {
    purpose: "Make all changes to a LUN's file on ext4 synchronous",
    programs: ["chattr"],
    usedIn: ["storage/iscsi/storage-node.ts"],
    files: "That file.",
    capabilities: { ...OPENS_GIVEN_FILES, fowner: "It sets an attribute of a file that root owns." },
  },
  iscsiTarget: {
    purpose: "Serve an `iscsi` pool",
    programs: ["/usr/sbin/tgtd"],
    usedIn: ["storage/iscsi/gateway.ts"],
    root: FOR_NFS,
    network: "It serves the other nodes, and may call Ceph.",
    files: "Its control socket, this node's storage keys, and the directories of the pools that it exports.",
    getsFilesLater: true,
    capabilities: { ...OPENS_GIVEN_FILES, sys_resource: "It protects itself from the OOM killer, and raises its limit of open files." },
    writes: { "/proc/self/oom_score_adj": "It protects itself from the OOM killer." },
  },

  // Ceph.
  cephClient: {
    purpose: "Call Ceph through its Python bindings",
    programs: ["/usr/bin/python3"],
    usedIn: ["storage/ceph/client.ts"],
    network: "It calls the monitors and OSDs.",
  },
  cephDaemon: {
    purpose: "Run a monitor, a manager or an OSD of the cluster storage",
    programs: ["ceph-mon", "ceph-mgr", "ceph-osd"],
    usedIn: ["agent/ceph/workspace.ts"],
    root: "It reads its settings as root. Before it serves, it becomes `ceph`, without capabilities.",
    network: "It serves the other nodes.",
    files: "The directory of this node's daemons.",
    capabilities: {
      ...OPENS_GIVEN_FILES,
      chown: "It hands its sockets to `ceph`.",
      setgid: "It becomes `ceph`.",
      setuid: "It becomes `ceph`.",
    },
    ...CEPH_HOST_PATHS,
  },
  cephTool: {
    purpose: "Format, grow or recover the stores of the cluster storage",
    programs: [
      "ceph-authtool",
      "ceph-bluestore-tool",
      "ceph-mon",
      "ceph-monstore-tool",
      "ceph-objectstore-tool",
      "ceph-osd",
      "chown",
      "monmaptool",
      "sync",
    ],
    usedIn: ["agent/ceph/workspace.ts"],
    root: "The files that it creates must belong to root until they are handed to `ceph`.",
    network: "It looks for the monitor's address among the host's.",
    files: "The directory of this node's daemons.",
    capabilities: { ...OPENS_GIVEN_FILES, chown: "It hands the stores to `ceph`.", fowner: "It changes stores that `ceph` owns." },
    ...CEPH_HOST_PATHS,
  },

  // Guests.
  kvmProbe: {
    purpose: "Test whether KVM works",
    programs: ["timeout"],
    usedIn: ["hypervisor/libvirt/kvm-probe.ts"],
    files: "QEMU and a boot sector.",
    capabilities: OPENS_GIVEN_FILES,
    writes: { "/dev/kvm": "It is what the test is about." },
  },
  uefiVariables: {
    purpose: "Add Secure Boot certificates to a VM's UEFI variables",
    programs: ["virt-fw-vars"],
    usedIn: ["agent/vm/disks/secure-boot.ts"],
    files: "A temporary copy of the variables.",
    capabilities: OPENS_GIVEN_FILES,
  },
  tpmSetup: {
    purpose: "Create a VM's TPM",
    programs: ["swtpm_setup"],
    usedIn: ["hypervisor/process/tpm.ts"],
    root: "It shares its CA's files with libvirt.",
    files: "A new directory for the TPM's state.",
    capabilities: { ...OPENS_GIVEN_FILES, fowner: "It sets the mode of the CA's files." },
    reads: Object.fromEntries(
      ["swtpm_setup.conf", "swtpm-localca.conf", "swtpm-localca.options"].map((name) => [`/etc/${name}`, "Its settings."]),
    ),
    writes: { "/var/lib/swtpm-localca/": "The CA that signs the TPM's certificates." },
  },
  tpm: {
    purpose: "Run a VM's TPM, with its state in a file",
    programs: ["swtpm"],
    usedIn: ["hypervisor/process/tpm.ts"],
    root: FOR_NFS,
    files: "Its state, and a directory of its own for its socket.",
    capabilities: { ...OPENS_GIVEN_FILES, chown: "It hands its socket to QEMU's user." },
  },
  networkTpm: {
    purpose: "Run a VM's TPM, with its state in Ceph, on an iSCSI target or on a device",
    programs: ["sh"],
    usedIn: ["hypervisor/process/tpm.ts"],
    root: "qemu-storage-daemon mounts the state as a file.",
    network: "It calls the storage.",
    files: "The device or the storage's key, and a directory of its own for its socket.",
    capabilities: {
      ...OPENS_GIVEN_FILES,
      chown: "swtpm hands its socket to QEMU's user.",
      sys_admin: "qemu-storage-daemon mounts the state. swtpm, which the guest talks to, does not get this.",
      setpcap: "swtpm gives up the other capabilities.",
    },
    writes: { "/dev/fuse": "qemu-storage-daemon mounts the state with it." },
  },
  hostTpm: {
    purpose: "Seal the node's key with the host's TPM",
    programs: ["tpm2_create", "tpm2_createprimary", "tpm2_load", "tpm2_unseal"],
    usedIn: ["cluster/secrets/tpm.ts"],
    files: "The TPM, and a new directory.",
    capabilities: OPENS_GIVEN_FILES,
  },

  // What needs the host itself.
  keeper: {
    purpose: "Run the keeper",
    programs: CHOSEN_BY_HOST,
    usedIn: ["agent/keeper/process.ts"],
    unconfined: "It must be able to stop any guest.",
    environment: { variables: "all", reason: "It is roost itself." },
  },
  killPath: {
    purpose: "Raise the keeper's priority, and delete the interfaces of a guest or an edge whose claim has expired",
    programs: ["chrt", "ip"],
    usedIn: ["base/process/delete-links.ts", "daemon/keeper.ts"],
    unconfined: "It has half a second, also on a host that is too broken to set up a jail.",
  },
  hook: {
    purpose: "Run the update and reboot hooks, NIC scripts, and the command for state backups",
    programs: CHOSEN_BY_HOST,
    usedIn: ["agent/network/nic-scripts.ts", "agent/node/reboot.ts", "cluster/persistence/state-backup-target.ts"],
    unconfined: "Only root on the host can install or configure one, and its job is to change the host.",
  },
  roost: {
    purpose: "Start the agent, or an upgrade",
    programs: CHOSEN_BY_HOST,
    usedIn: ["daemon/startup/detached.ts", "daemon/upgrade/remote.ts", "daemon/upgrade/switch/stage.ts", "daemon/upgrade/upgrade.ts"],
    unconfined: "It is roost itself.",
    environment: { variables: "all", reason: "It is roost itself." },
  },
  release: {
    purpose: "Unpack, query and install a release",
    programs: CHOSEN_BY_HOST,
    usedIn: ["daemon/upgrade/host.ts", "daemon/upgrade/program-file.ts"],
    unconfined: "The release becomes the agent. One that came through the API is touched only after its signature has been verified.",
  },
  userCommand: {
    purpose: "Open an editor, ssh or a viewer from the CLI",
    programs: CHOSEN_BY_HOST,
    usedIn: ["base/process/interactive.ts"],
    unconfined: "It works for the user who ran the command, on their terminal.",
    environment: { variables: "all", reason: "It is the user's own." },
  },
  systemd: {
    purpose: "Control and query systemd",
    programs: ["journalctl", "systemctl", "systemd-run", "timedatectl"],
    usedIn: ["daemon/host/preflight.ts", "daemon/systemd/logs.ts", "daemon/systemd/systemd.ts"],
    unconfined: "Whoever can reach systemd as root can start anything.",
  },
  mount: {
    purpose: "Mount and protect pools, and add a pool to a running jail",
    programs: ["mount.nfs4", "nsenter", "umount"],
    usedIn: ["base/process/share-with-jail.ts", "storage/dir/mount.ts", "storage/dir/nfs.ts"],
    unconfined: "It changes the host's mounts.",
  },
  blockDevice: {
    purpose: "Manage disks, LVM, ZFS, multipath and reservations",
    programs: [
      ...(["blkdiscard", "dmsetup", "flock", "lsblk", "modprobe", "smartctl", "sync", "tee", "udevadm", "wipefs"] as const),
      ...(["lvm", "lvmconfig", "lvs", "thin_delta", "thin_dump", "vgs"] as const),
      ...(["/lib/udev/zvol_id", "zfs", "zpool"] as const),
      ...(["mpathpersist", "multipath", "multipathd", "nvme", "sg_persist", "sg_turs"] as const),
    ],
    usedIn: [
      "agent/ceph/disks.ts",
      "agent/ceph/vitals.ts",
      "agent/node/discovery.ts",
      "storage/block/host.ts",
      "storage/lvm/nvme.ts",
      "storage/lvm/scsi.ts",
      "storage/lvm/volume-group.ts",
    ],
    unconfined: "It needs CAP_SYS_ADMIN and every disk, which together are root, and it works with udev and the host's mounts.",
  },
  zfsChanges: {
    purpose: "List the holes of a ZFS snapshot, or the blocks that changed between two",
    programs: ["bash"],
    usedIn: ["storage/zfs/changes.ts"],
    unconfined: "`zfs send` needs root and /dev/zfs.",
  },
  openFiles: {
    purpose: "Check that a running guest's disks are still in place",
    programs: ["dd", "stat"],
    usedIn: ["hypervisor/libvirt/detached-disks.ts"],
    unconfined: "It follows QEMU's descriptors and the host's mounts. It does not look at what it reads.",
  },
  guestFilesAppliance: {
    purpose: "Assemble the libguestfs appliance",
    programs: ["supermin"],
    usedIn: ["storage/backup/guest-files.ts"],
    unconfined: "It copies the kernel and the files of installed packages, and reads nothing else.",
  },
});

const ROWS = new Set<Privileges>(Object.values(PRIVILEGES));

/** False for a changed copy of a row, which the compiler cannot tell from the row. */
export function isDeclared(privileges: Privileges): boolean {
  return ROWS.has(privileges);
}
