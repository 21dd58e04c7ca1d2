/** What must be unique to a host, but is not if it was cloned, or if its board has a placeholder. Pure. */
import { type Infer, object, oneOf, optional, text } from "../../base/schema.ts";

export type HostIdentity = Infer<typeof hostIdentitySchema>;
export const hostIdentitySchema = object({
  kind: oneOf("uuid", "machine-id", "hostname", "initiator", "nqn"),
  /** Of the value, because the machine ID is confidential. */
  digest: text,
  /** Identifies the file or namespace that holds it, and the kernel. */
  origin: optional(text),
});

export const IDENTITIES: Readonly<Record<HostIdentity["kind"], { label: string; harm: string; fix: string }>> = {
  uuid: {
    label: "host UUID",
    harm: "libvirt refuses to migrate VMs between them",
    fix: "set host_uuid in /etc/libvirt/libvirtd.conf to the output of `uuidgen`, and restart libvirtd; its VMs keep running",
  },
  "machine-id": {
    label: "machine ID",
    harm: "their bridges and bonds can get the same MAC address, and their DHCP clients the same lease",
    fix: "delete /etc/machine-id and /var/lib/dbus/machine-id, run `systemd-machine-id-setup`, and reboot",
  },
  hostname: {
    label: "host name",
    harm: "an NFS server takes them for one client, and drops the locks of either",
    fix: "run `hostnamectl set-hostname NAME`, and reboot",
  },
  initiator: {
    label: "iSCSI initiator name",
    harm: "a SAN ends the session of one whenever another logs in",
    fix: "put the output of `iscsi-iname` in /etc/iscsi/initiatorname.iscsi, allow it on the SAN, and reboot",
  },
  nqn: {
    label: "NVMe host NQN",
    harm: "an NVMe-oF target takes them for one host",
    fix: "put the output of `nvme gen-hostnqn` in /etc/nvme/hostnqn, allow it on the target, and reboot",
  },
};

export function findIdentity(info: { identities?: HostIdentity[] }, kind: HostIdentity["kind"]): string | undefined {
  return info.identities?.find((identity) => identity.kind === kind)?.digest;
}
