/** The first boot of a real Debian, by the commands that an operator types (NET-4, NET-9, NET-11). */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { labRefused } from "../support/lab.ts";
import { debianGuest } from "./debian.ts";

const ALL_MS = 10 * 60_000;

t.setTimeout(ALL_MS);
t.test("a Debian guest", { skip: await labRefused(), timeout: ALL_MS }, async (t) => {
  const { cluster, ssh, row, until, patiently } = await debianGuest(t);
  t.equal(await ssh("echo $(whoami)@$(hostname)"), "debian@web1", "the first login, asked for while it boots");
  t.match(await readFile(join(cluster.lab.base, "roost", "known_hosts"), "utf8"), / debian\n/, "its host key is the one that it printed");
  t.equal(await ssh("sudo whoami", "all"), "root", "the cluster's key");
  t.equal(await ssh("df -BG --output=size / | tail -1"), "20G", "its root has grown");
  t.equal(await ssh("readlink -f /dev/disk/by-id/virtio-roost-vdz"), "/dev/vdb", "the guest finds a disk by roost's name for it");
  t.match(await ssh("cat /run/cloud-init/result.json"), /"errors": \[\]/);
  t.match(await ssh(`ping -c1 -W20 ${cluster.lab.subnet}.254`), / 1 received/, "the world is reached");
  await until("its address, confirmed", async () => (await row()).addresses[0]?.source === "confirmed");
  t.match(await ssh("ip -br address"), (await row()).addresses[0]?.ip);

  await patiently("vm password web1", "a: good öne\n");
  const check = `perl -e '$hash = (getpwnam "debian")[1]; print crypt("a: good öne", $hash) eq $hash'`;
  t.equal(await ssh(`sudo ${check}`), "1", "a password");
});
