/** Configuration of a lab node's own libvirtd. */
import { run } from "./run.ts";

/** Each node needs its own host_uuid, or libvirt treats them as one host and refuses to migrate between them. */
export function libvirtdConf(nodeIndex: number): string {
  return `listen_tls = 0
listen_tcp = 0
auth_unix_rw = "none"
auth_unix_ro = "none"
unix_sock_group = "root"
host_uuid = "00000000-0000-4000-8000-${String(nodeIndex).padStart(12, "0")}"
keepalive_interval = 2
keepalive_count = 3
max_clients = 200
log_outputs = "3:file:/var/log/libvirt/libvirtd.log"
`;
}

/**
 * As on Debian, QEMU runs as `libvirt-qemu` and libvirt changes file ownership, so permission bugs show up here too.
 * QEMU's cgroups and mount namespaces are disabled, because the node's namespaces hide the former and conflict with the latter.
 */
export function qemuConf(): string {
  return `security_driver = "none"
namespaces = []
cgroup_controllers = []
stdio_handler = "file"
keepalive_interval = 2
keepalive_count = 3
`;
}

/** Lets QEMU's user traverse a directory that is otherwise restricted to root. */
export async function openToQemu(folder: string): Promise<string> {
  await run(["chgrp", "libvirt-qemu", folder]);
  await run(["chmod", "g+x", folder]);
  return folder;
}
