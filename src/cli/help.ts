/** Help topics that are not commands: `roost help vm-file` and so on. */
import { listFields } from "../model/resource-fields.ts";
import { RESOURCE_KINDS } from "../model/resources.ts";
import { ALL_VM_FIELDS } from "../model/vm/fields.ts";

const FIELD_EXAMPLES = ALL_VM_FIELDS.map(({ key, example, help, default: initial }) => {
  const comment = `${help[0]?.toLowerCase()}${help.slice(1)}${initial === undefined ? "" : `; default: ${initial}`}`;
  return `  ${`${key}: ${example}`.padEnd(28)} # ${comment}`;
});

const VM_FILE = `A VM definition is written in YAML or JSON. Only name, cpus and memory are required.

  name: web                    # 1 to 63 lowercase letters, digits and hyphens
  cpus: 2
  memory: 512MiB               # or 2GiB; a bare number means MiB
  arch: x86_64                 # default: the architecture of the node you connect to
  boot:                        # direct kernel boot; omit to boot from disk
    kernel: images/vmlinuz     # POOL/FILE
    initrd: images/initrd.img
    cmdline: console=ttyS0
    root: vda1                 # passed as root=: a disk's target with an optional partition, or UUID=…
  disks:
    - pool: images             # the pool that stores the disk
      source: images/base.qcow2  # a file to copy; or name an image with image: debian
      size: 10GiB              # at least the size of the source; required for an empty disk
      # target: vda  bus: virtio  format: qcow2  device: disk  readonly: false  cache: default
      # serial: data-1 is the serial number that the guest sees, as in /dev/disk/by-id
      # backup: false leaves the disk out of backups
      # limits: {iops: 500, bandwidth: 100MiB} per second; also read-iops, write-bandwidth and so on
      # save: yes copies the disk back to its source when the VM is deleted; or name a new POOL/FILE
      # policy: {replicas: 3, thick: false, zones: [a, b]} applies in the cluster storage
      # volume-id: ID attaches an existing volume instead of creating one (roost volume list)
      # clone: false uses the source in place; add format: raw and shareable: true to share it between VMs
    - {type: swap, size: 1GiB} # or type: floppy; source: /dev/… is a host block device (roost docs disk-types)
  nics:                        # default: one NIC on the default network; use [] for none
    - network: default         # ip and mac are assigned automatically if omitted; model: virtio
      ip: 10.200.0.7
      # allowed-addresses: [10.244.0.0/16] lets a router or Kubernetes node send from these ranges too
      # slot: 192 makes Linux name it ens192; limits: {inbound-mbps: 100, outbound-mbps: 50}
    - bridge: br0              # an existing host bridge; roost does not assign an address
      # vlan: 10 puts it into a VLAN, and trunks: [20, 30-39] lets the guest send tags (roost docs vlans)
      target: vm-web           # the name of its interface on the host; starts with tap or vm-
      script: shape            # a script in each node's nic-scripts directory, run when the NIC comes up
  context:                     # cloud-init settings for the first boot; {} sets only the hostname and addresses
    hostname: web              # default: the VM's name
    user: ann                  # gets passwordless sudo; default: the image's default user
    ssh-keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA4TDHrHiGv0NpFBKRQPhU+q+0l0+sR1iJ4USjY2Ovqq ann@desk]
    password: $6$salt$hash     # a hash from \`openssl passwd -6\`
    user-data: "#cloud-config" # up to 256 KiB in any format; also Ignition and Talos
    # user-data-id: ID stands for large user data in the definition of an existing VM
    files: {/etc/motd: Welcome}
    format: nocloud            # or configdrive, for guests that only support OpenStack (roost docs guests)
    reruns: 0                  # \`roost vm set --rerun\` increments this to run cloud-init again
  labels: { tier: front }
  description: Shop front, ask Ann
  vdc: web                     # the virtual datacenter (tenant) that owns the VM; default: yours, or default
  partition: gold              # run only on nodes in this partition; default: nodes in no partition
  # clouds: [any]              # clouds that it may run in if no host fits; see \`roost docs clouds\`
  requirements: label.disk = "ssd" & cpus >= 8   # run only on matching nodes (roost docs expressions)
  rank: freeMemoryMib          # prefer the node with the highest value, instead of the default score
  cpu-pinning: {numa: one}     # dedicated host CPUs, from one NUMA node (one) or from anywhere (any)
  cpu:
    model: host                # or x86-64-v3, or a libvirt CPU model; default: the baseline (roost docs cpu-baseline)
    features: [avx2]           # run only on nodes with these CPU features
  boot-order: [cdrom, vda]     # default: disks, then CDs
  firmware: uefi-secure        # bios, uefi, or uefi-secure for Secure Boot (roost docs firmware); default: bios
  machine-type: pc-q35-7.2     # or q35, or latest; default: the type that the VM last ran with
  cpu-share: 0.5               # limit all vCPUs to half a CPU; \`cpus: 0.5\` is short for 1 vCPU with this share
  host-devices: [gpu]          # PCI or USB devices to pass through (roost docs host-devices)
  tpm: true                    # add a TPM 2.0, which Windows 11 requires
  restart: on-failure          # never, on-failure or always
${FIELD_EXAMPLES.join("\n")}
  ha:
    enabled: true              # default: true if all the VM's pools are shared, or its disks are replicated
    priority: 10               # restart priority; higher numbers restart first
    on-quorum-loss: freeze     # freeze, kill or keep the VM when its node loses quorum (roost docs ha)
    max-loss: 5m               # replicate local disks, and lose at most this much (roost docs replicas)
    replica-node: n2           # the node that holds the replica; default: chosen automatically
  protected: true              # deletion protection; turn it off with \`roost vm unprotect\`

To define several VMs, separate the documents with --- or write a list:

  vms:
    - name: a
      cpus: 1
      memory: 128MiB
    - name: b
      cpus: 1
      memory: 128MiB

To create or update its VMs, use \`roost apply -f FILE\`. Add \`--dry-run\` to validate it first.
To print the definition of an existing VM, use \`roost vm export NAME\`.
`;

const MANIFEST = `A manifest is a YAML or JSON file that describes resources and VMs. Separate the documents with --- or write a list.

  kind: network
  name: backend
  subnet: 192.168.50.0/24
  ---
  kind: firewall
  name: web
  selector: {app: web}
  allow: [tcp/443, tcp/22@10.0.0.0/8]
  ---
  kind: policy
  name: web-apart
  rule: must
  place: different-nodes
  selector: {app: web}
  ---
  kind: vm                     # see \`roost help vm-file\` for all keys
  name: web1
  cpus: 2
  memory: 2GiB
  labels: {app: web}
  nics: [{network: backend}]

\`roost apply -f FILE\` creates missing resources and updates changed ones. It also takes a directory.
It deletes nothing, unless you pass \`--prune\`.
\`roost export\` prints a manifest of the existing resources.

The keys of each kind are the flags of \`roost KIND create\`, whose help says what they mean.

${RESOURCE_KINDS.map((kind) => `  ${kind.name}: ${["name", ...listFields(kind).map(({ manifestKey }) => manifestKey)].join(", ")}`).join("\n")}
  service: name, vdc, roles (see \`roost docs service-file\`)
`;

const EXIT_CODES = `If a command acts on several items, the first failure sets the exit code.

    0  Success
    1  General failure
    2  Invalid usage or input
    3  Not found
    4  Not possible right now: wrong state, name in use, or limit reached
    5  No node or leader is reachable
    6  Timed out (see --timeout)
    7  Permission denied
    8  With --wait: the operation finished without reaching the requested state
    9  With apply --exit-code: the cluster differs from the manifest
  130  Interrupted
`;

const ENVIRONMENT = `The CLI connects to the first of these that is set:

  --socket PATH         The socket of the local agent
  --data DIR            The data directory of the local agent
  --context NAME|FILE   A saved context, or a context file
  ROOST_CONTEXT         Same as --context
  ROOST_SOCKET          Same as --socket
  ROOST_DATA            Same as --data
  roost context use     The context that you selected
  (default)             /var/lib/roost/roost.sock

A context contains a certificate or an API token. To use another token:

  --token-file FILE     Read the token from a file, or from standard input (-)
  ROOST_API_TOKEN_FILE  Same as --token-file
  ROOST_API_TOKEN       The token itself

Set NO_COLOR to disable colors.
Run \`roost config list\` to see the agent's own options.
`;

export const TOPICS: Record<string, string> = {
  "vm-file": VM_FILE,
  manifest: MANIFEST,
  "exit-codes": EXIT_CODES,
  environment: ENVIRONMENT,
};
