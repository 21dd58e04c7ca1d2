/** The texts of `roost help`: examples, and topics that are not commands. */
import { listFields } from "../model/resource-fields.ts";
import { RESOURCE_KINDS } from "../model/resources.ts";

export const EXAMPLES = `
Begin on a new host:
  roost up                                  makes a cluster with one node
  roost token create                        on this node: makes a token for one more node
  roost join                                on the next host; asks for the token

A pool and a VM:
  roost pool create images --path /srv/roost --shared
  roost vm create -f web.yaml --wait        roost help vm-file shows such a file
  roost vm list
  roost vm show web
  roost vm delete web --wait                asks first; in a script use --yes

When a machine dies:
  roost node list                           shows which one
  roost ha show                             shows which VMs moved, and how long it took
  roost node fence n3 --confirmed           use this only if you know that n3 is off

When something does not work:
  roost task list --open                    shows what is under way, and what it waits for
  roost task show t12                       shows what happened, and what you can do
  roost doctor                              looks for problems on every node

For scripts:
  roost vm list -o json | jq -r '.[] | select(.state != "running") | .name'
  roost vm start a b c --wait --timeout 2m || echo "not all VMs run"

From another machine:
  roost context issue --out lab.yaml        on a node: makes a file with address and certificate
  ROOST_CONTEXT=./lab.yaml roost vm list    on the other machine, with this file

Topics: roost help vm-file | manifest | exit-codes | environment
`;

const VM_FILE = `A VM definition, in YAML or JSON. All fields but name, cpus and memory have a default.

  name: web                    # 1 to 63 lower-case letters, digits, dashes
  cpus: 2
  memory: 512MiB               # or 2GiB; a number without a unit is MiB
  arch: x86_64                 # default: as the node that answers
  boot:                        # leave out to boot from the first disk
    kernel: images/vmlinuz     # POOL/FILE
    initrd: images/initrd.img
    cmdline: console=ttyS0
  disks:
    - pool: images             # where the VM's own volume is stored
      source: images/base.qcow2  # is copied, unless you say clone: false. Or image: debian (roost image list)
      size: 10GiB              # at least the size of the source; needed for an empty disk
      # target: vda  bus: virtio  format: qcow2  device: disk  readonly: false  cache: default
      # volume-id: ID attaches an existing volume instead of creating one (roost volume list)
      # clone: false uses the source itself. With it and format: raw, shareable: true lets several VMs write to it
  nics:                        # default: one on the network default; nics: [] is none
    - network: default         # roost network list; ip and mac are chosen if not given; model: virtio
      ip: 10.200.0.7
    - bridge: br0              # one that the nodes have; somebody there gives the address
      script: shape            # a program in each node's folder nic-scripts, run when the card comes up
  context:                     # what cloud-init tells the guest at its first boot; context: {} tells its name and addresses
    hostname: web              # default: the VM's name
    user: ann                  # with all rights; default: the image's own
    ssh-keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGk7 ann@desk]
    password: $6$salt$hash     # as \`openssl passwd -6\` prints it
    user-data: "#cloud-config" # more for cloud-init, as it is
    files: {/etc/motd: Welcome}
    format: nocloud            # or configdrive, for guests that read only OpenStack's (roost docs guests)
    reruns: 0                  # roost vm set --rerun raises it: then cloud-init does its work again
  labels: { tier: front }
  description: Shop front, ask Ann   # for people
  vdc: web                     # the tenant; some settings can differ for each. Default: default
  partition: gold              # run only on nodes of this partition; default: on nodes without one
  requirements: label.disk = "ssd" & cpus >= 8   # run only on nodes for which this is true (roost docs expressions)
  rank: freeMemoryMib          # choose the node with the highest value, instead of the usual score
  cpu-pinning: {numa: one}     # CPUs that no other VM uses, from one NUMA node; any: from wherever they are free
  cpu:
    model: host                # or a model as libvirt names it; default: the best with which the VM can still migrate
    features: [avx2]           # run only on nodes that have these
  boot-order: [cdrom, vda]     # what the firmware tries first; default: the disks, then the CDs
  clock: local                 # the guest's hardware clock shows local time, as Windows expects; default: utc
  firmware: uefi-secure        # bios, uefi, or uefi with secure boot (roost docs firmware); default: bios
  machine-type: pc-q35-7.2     # or latest; default: the VM keeps the one it last ran with (roost docs updating-vms)
  sockets: 1                   # CPU sockets; must divide cpus. Default: 1
  tpm: true                    # a TPM 2.0, as Windows 11 asks for
  os: windows                  # the guest gets what Windows expects of a hypervisor; default: other
  restart: on-failure          # never, on-failure, always
  watchdog: true               # adds a watchdog device (i6300esb); a guest that stops resetting it counts as crashed
  ha:
    enabled: true              # default: true if all its pools are shared
    priority: 10               # VMs with a higher number are recovered first
    on-quorum-loss: freeze     # without a quorum: freeze, kill or keep it running (roost docs ha)
  protected: true              # it cannot be deleted until you use \`roost vm unprotect\`

For several VMs write documents with --- between them, or

  vms:
    - name: a
      cpus: 1
      memory: 128MiB
    - name: b
      cpus: 1
      memory: 128MiB

roost vm create -f FILE --dry-run says where the VM would run and what is wrong with the file. It creates nothing.
roost vm export NAME prints the definition of an existing VM, without its data.
`;

const MANIFEST = `A manifest is a YAML or JSON file with resources and VMs. Separate documents with ---, or write a list.

  kind: network
  name: backend
  subnet: 192.168.50.0/24
  ---
  kind: firewall
  name: web
  labels: {app: web}
  allow: [tcp/443, tcp/22@10.0.0.0/8]
  ---
  kind: policy
  name: web-apart
  rule: must
  place: different-nodes
  member-labels: {app: web}
  ---
  kind: vm                     # roost help vm-file shows all keys
  name: web1
  cpus: 2
  memory: 2GiB
  labels: {app: web}
  nics: [{network: backend}]

roost apply -f FILE creates what is missing and updates what differs. It never deletes a resource.
roost export writes a manifest of what exists. These are the keys of each kind; roost KIND create --help explains them:

${RESOURCE_KINDS.map((kind) => `  ${kind.name}: ${["name", ...listFields(kind).map(({ key }) => key)].join(", ")}`).join("\n")}
`;

const EXIT_CODES = `Exit codes. If you name several items, the exit code is that of the first one that failed.

  0  done
  1  failed
  2  wrong usage, or input that is not valid
  3  not found
  4  not possible now: wrong state, name taken, limit reached
  5  no node or no leader can be reached
  6  the time limit was reached (--timeout)
  7  not allowed
  8  --wait: it ended in another state than the one that was asked for
  130  interrupted
`;

const ENVIRONMENT = `These say which cluster is called. The first that is given counts:

  --socket PATH         socket of the agent on this host
  --data DIR            its data folder, as for \`roost up\`
  --context NAME|FILE   a context file, or its name in the config folder
  ROOST_CONTEXT         the same as --context
  ROOST_SOCKET          socket of the agent on this host
  ROOST_DATA            data folder of the agent; it has the socket roost.sock
  roost context use     the context that you have chosen with this command
  (nothing)             /var/lib/roost/roost.sock

A context has a certificate or an API token. Another token takes its place:

  --token-file FILE     - is standard input
  ROOST_API_TOKEN_FILE  the same
  ROOST_API_TOKEN       the token itself

NO_COLOR switches colours off. roost config explain shows the options of the agent.
`;

export const TOPICS: Record<string, string> = {
  "vm-file": VM_FILE,
  manifest: MANIFEST,
  "exit-codes": EXIT_CODES,
  environment: ENVIRONMENT,
};
