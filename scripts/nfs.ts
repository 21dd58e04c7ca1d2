/**
 * Shows what a failed node's pending writes do on a real NFS server (docs/design/never-twice.md, rule 21). `npm run nfs` takes about five
 * minutes, and runs Debian's kernel on two emulated machines. The client writes to a disk, is disconnected, and its writer gets SIGKILL. A new
 * owner on the server takes over the disk and writes. Then the client is reconnected.
 *
 * 1. `killed`: only the exit of the process is checked. Its writes overwrite the new owner's.
 * 2. `reset`: roost detects the pending writes, so the client is reset, and the new owner's data survives.
 *
 * In between, the client's host is frozen until the new owner has the disk. It has then lost its lock, and its writes are rejected.
 *
 * Exits with 1 on any other result, if a lock outlasts the `roost ha forecast` estimate, or if roost misreads the mount or lease.
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { lockTimeoutMs } from "../src/model/pool/mount.ts";
import { type Images, buildImages } from "./nfs/images.ts";
import { Machine } from "./machine/machine.ts";
import type { PoolMount } from "../src/model/node/node.ts";

const LEASE_S = 10;
/** A check that takes this long is considered hung. */
const ANSWER_S = 3;

const startedMs = performance.now();
const say = (line: string): void => console.log(`[${((performance.now() - startedMs) / 1_000).toFixed(0).padStart(4)} s] ${line}`);
const failures: string[] = [];
const check = (isSo: boolean, what: string): void => {
  say(`${isSo ? "as expected" : "UNEXPECTED"}: ${what}`);
  if (!isSo) failures.push(what);
};

/** Starts an endless writer on the client, and resolves once it is writing. */
async function write(client: Machine): Promise<void> {
  await client.run("(while :; do echo 'write -P 65 0 1M'; done | qemu-io -t none -f qcow2 /mnt/disk >/tmp/writer 2>&1 &)");
  const writes = "sed -n 's/^[^A-Z]*WRITE: \\([0-9]*\\) .*/\\1/p' /proc/self/mountstats";
  await client.run(`before=$(${writes}); until [ $(${writes}) -gt $before ]; do sleep 0.1; done`);
}

async function kill(client: Machine): Promise<void> {
  const seen = await client.run("pid=$(pidof qemu-io); kill -9 $pid; sleep 1; grep State /proc/$pid/status 2>/dev/null || echo gone");
  say(`killed; /proc reports: ${seen.split("\n").at(-1)}`);
}

/** Uses roost's own check for pending writes on the client. */
async function haveWritesEnded(client: Machine): Promise<boolean> {
  const ask = "node /roost/scripts/nfs/ask.ts writes /mnt/disk >/tmp/answer 2>&1 &";
  const wait = `until grep -q asked /tmp/answer; do sleep 0.1; done; sleep ${ANSWER_S}; cat /tmp/answer`;
  return (await client.run(`rm -f /tmp/answer; ${ask}\n${wait}`)).includes("ended");
}

/** The next owner gets the lock and writes. */
async function takeOver(server: Machine): Promise<void> {
  await server.run("until qemu-io -t none -f qcow2 -c 'write -P 66 0 1M' /mnt/disk >/dev/null 2>&1; do sleep 0.5; done");
}

/** True if the disk contains the new owner's data. */
async function isNextOwners(server: Machine): Promise<boolean> {
  const read = await server.run("qemu-io -r -U -f qcow2 -c 'read -P 66 0 1M' /srv/vms/disk 2>&1");
  if (!read.includes("read 1048576/1048576")) throw new Error(`the disk cannot be read: ${read}`);
  return !read.includes("verification failed");
}

async function trials(server: Machine, client: Machine): Promise<void> {
  await client.run("ln -s mount.nfs /sbin/mount.nfs4");
  const mount = JSON.parse(await client.run("node /roost/scripts/nfs/ask.ts mount /mnt 2>/dev/null")) as PoolMount;
  check(mount.type === "nfs4" && mount.leaseMs === LEASE_S * 1_000, `roost detects ${mount.type} with a lease of ${mount.leaseMs} ms`);
  check(/vers=4\.2.*,hard,/.test(mount.options), `roost mounts the export with ${mount.options}`);

  say("killing the writer with the network up");
  await write(client);
  await kill(client);
  check(await haveWritesEnded(client), "roost reports that its writes have completed");

  say("killing the writer with the network down, without the rule");
  await write(client);
  const cutMs = performance.now();
  await client.run("ip link set eth0 down; sleep 1");
  await kill(client);
  await takeOver(server);
  const tookMs = performance.now() - cutMs;
  check(tookMs <= lockTimeoutMs(mount), `the new owner gets the lock ${(tookMs / 1_000).toFixed(0)} s after the disconnect`);
  check(await isNextOwners(server), "the disk has the new owner's data");
  await client.run("ip link set eth0 up; sleep 15");
  check(!(await isNextOwners(server)), "after reconnecting, the old writes overwrite the new owner's data");

  say("freezing the client's host until a new owner has the disk");
  await write(client);
  client.stop();
  await takeOver(server);
  client.resume();
  await server.run("sleep 15");
  check(await isNextOwners(server), "the client loses its lock, and the new owner's data is intact");
  await kill(client);
  await client.run("while pidof qemu-io; do sleep 1; done");

  say("killing the writer with the network down, with the rule");
  await write(client);
  await client.run("ip link set eth0 down; sleep 1");
  await kill(client);
  check(!(await haveWritesEnded(client)), "roost reports pending writes");
  await client.reset();
  say("resetting the client");
  await takeOver(server);
  await server.run("sleep 15");
  check(await isNextOwners(server), "the new owner's data is intact");
}

async function main(): Promise<void> {
  const work = await mkdtemp(join(tmpdir(), "roost-nfs-"));
  const machines: Machine[] = [];
  const ports = { server: 20_000 + (process.pid % 20_000) * 2, client: 20_001 + (process.pid % 20_000) * 2 };
  const boot = async (images: Images, name: "server" | "client"): Promise<Machine> => {
    const isServer = name === "server";
    const machine = await Machine.boot({
      name,
      kernelPath: images.kernelPath,
      initrdPath: isServer ? images.serverPath : images.clientPath,
      cmdline: isServer ? `address=10.0.0.1 lease=${LEASE_S}` : "address=10.0.0.2",
      memoryMib: isServer ? 384 : 1_024,
      network: isServer ? { own: ports.server, other: ports.client } : { own: ports.client, other: ports.server },
    });
    machines.push(machine);
    return machine;
  };
  try {
    say("building the machines' file systems");
    const images = await buildImages(work);
    say("booting");
    const both = [boot(images, "server"), boot(images, "client")] as const;
    // If one fails to boot, wait for the other so that it is cleaned up too.
    await Promise.allSettled(both);
    const [server, client] = await Promise.all(both);
    await server.run("cp /disk.qcow2 /srv/vms/disk; mount.nfs 10.0.0.1:/ /mnt -o vers=4.2");
    await trials(server, client);
  } finally {
    for (const machine of machines) await machine.reset();
    await rm(work, { recursive: true, force: true });
  }
}

await main();
if (failures.length > 0) {
  say(`unexpected results: ${failures.length}`);
  process.exitCode = 1;
}
