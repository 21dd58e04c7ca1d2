/** The verdict on each attribute that the converters do not map (docs/how-to/other-clients.md#opennebula). Pure. */
import { accept, refuse, type Rule, warn } from "../import/verdicts.ts";

const PEAK = "(?:IN|OUT)BOUND_PEAK_(?:BW|KB)";

const COMMON: readonly Rule[] = [
  // An empty value means the default, and security group 0 allows everything.
  accept(String.raw`[\w/]+= (?:NIC/)?SECURITY_GROUPS=0`),
  refuse(
    String.raw`(?:NIC/|AR/)?(?:SECURITY_GROUPS|(?:WHITE|BLACK)_PORTS_\w+|ICMP)`,
    "the VM would lose its packet filter; use a firewall instead",
  ),
  warn(
    String.raw`(?:NIC/|NIC_DEFAULT/)?(?:FILTER=clean-traffic|FILTER_\w+_SPOOFING=\w+)`,
    "networks prevent spoofing, but host bridges do not",
  ),
  warn(
    String.raw`LOGO LABELS SUNSTONE\w* USER_INPUTS INPUTS_ORDER \w+_UNIT_COST \w+_COST HOT_RESIZE NIC/(?:RDP|SSH)`,
    "only OpenNebula's web UI uses it",
  ),
];

/** OpenNebula stores any other attribute at the top level without acting on it. */
const CUSTOM: Rule = { verdict: "ignored", pattern: /^\w+(?==)/, why: "roost does not keep custom attributes" };
const CUSTOM_CONTEXT = warn(String.raw`CONTEXT/\w+`, "the guest is configured by cloud-init, and gets no context.sh");

export const VM_RULES: readonly Rule[] = [
  ...COMMON,
  accept(`GRAPHICS/TYPE=vnc CONTEXT/NETWORK=yes FEATURES/(?:ACPI|APIC|PAE|GUEST_AGENT)=yes RAW/(?:TYPE|VALIDATE)
    NIC/(?:NAME|NIC_ID) DISK/DISK_ID`),
  refuse("RAW", "roost passes no raw data to the hypervisor"),
  refuse("PCI", "it passes host hardware through; remove it, then see `roost docs host-devices`"),
  refuse("NIC_ALIAS", "add a NIC or a floating IP instead"),
  refuse("VMGROUP SCHED_ACTION", "use a placement policy or a schedule instead"),
  refuse("CONTEXT/(?:FILES|FILES_DS|INIT_SCRIPTS)", "the guest would not get these files; put the script into START_SCRIPT or USER_DATA"),
  refuse("CONTEXT/PASSWORD(?:_BASE64)?", "the guest would not get the password; give its hash as CRYPTED_PASSWORD"),
  CUSTOM_CONTEXT,
  warn(String.raw`GRAPHICS/\w+ VIDEO INPUT`, "`roost vm vnc` opens the VM's display"),
  warn(String.raw`(?:DISK/IMAGE|NIC/NETWORK)_(?:UNAME|UID)`, "names are unique in the cluster"),
  warn(
    String.raw`(?:SCHED_)?DS_(?:REQUIREMENTS|RANK) DISK/(?:DATASTORE\w*|TM_MAD\w*) TM_MAD_SYSTEM`,
    "a disk's POOL decides where it is stored",
  ),
  warn("BACKUP_CONFIG", "see `roost docs backups`"),
  warn(
    String.raw`FEATURES/\w+ OS/SD_DISK_BUS CPU_MODEL/FEATURES TOPOLOGY/\w+ NUMA_NODE MEMORY_(?:SLOTS|RESIZE_MODE) NIC/(?:${PEAK}|VIRTIO_QUEUES)
    DISK/(?:IO|DISCARD|IOTHREAD|VIRTIO_BLK_QUEUES|\w+_SEC_MAX\w*)`,
    "roost chooses this part of the virtual hardware",
  ),
  CUSTOM,
];

export const ALREADY_SUBSTITUTED = "a stored template has no variables left; pass the whole template to one.vm.allocate instead";

/** For what is added to a stored template. A custom attribute may be meant for one of its variables, which would keep its old value. */
export const OVERRIDE_RULES: readonly Rule[] = [
  accept("CONTEXT/(?:TOKEN|REPORT_READY|NETWORK)"),
  ...VM_RULES.map((rule): Rule =>
    [CUSTOM, CUSTOM_CONTEXT].includes(rule) ? { ...rule, verdict: "refused", why: ALREADY_SUBSTITUTED } : rule,
  ),
];

export const NETWORK_RULES: readonly Rule[] = [
  ...COMMON,
  accept("BRIDGE_TYPE=linux AUTOMATIC_VLAN_ID VLAN=yes METHOD=static AR/AR_ID"),
  refuse("BRIDGE_TYPE FILTER CVLANS VLAN_TAGGED_ID VLAN", "roost's networks use plain Linux bridges, with at most one VLAN"),
  warn("DESCRIPTION", "networks have no description"),
  warn("PHYDEV BRIDGE VLAN_ID", "roost connects the nodes of a virtual network itself, and never changes a host bridge"),
  warn(`(?:IN|OUT)BOUND_AVG_BW ${PEAK}`, "set bandwidth limits on each NIC"),
  warn("AR/MAC", "MAC addresses are derived from the IP addresses"),
  warn("CLUSTER_IDS SEARCH_DOMAIN GUEST_MTU METRIC", "roost's networks have no such setting"),
  CUSTOM,
];

export const IMAGE_RULES: readonly Rule[] = [accept("PERSISTENT=no"), warn("DESCRIPTION", "images have no description")];
