/**
 * What a dead node leaves behind on a real NFS server (docs/explanation/never-twice.md, rule 21): `npm run nfs`, some five minutes. Two emulated machines,
 * Debian's kernel as server and client. The client writes to a disk, its cable is pulled, and its process killed with SIGKILL; the next
 * owner, on the server, takes the disk and writes. Then the cable is plugged in again.
 *
 * 1. `killed`: nobody asks more than whether the process is gone. Its writes arrive over the next owner's.
 * 2. `reset`: roost's own question says that writes are under way, so the machine is reset, and the next owner's data stays.
 *
 * Between the two the client's whole host stands still until the next owner has the disk: it has lost its lock then, and its writes are refused.
 *
 * Exit code 1 if any of it is otherwise, if a lock lasts longer than `roost ha forecast` would say, or if roost reads mount or lease wrongly.
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { lockTimeoutMs, type PoolMount } from "../src/model/storage/mount.ts";
import { type Images, buildImages } from "./nfs/images.ts";
import { Machine } from "./machine/machine.ts";

const LEASE_S = 10;
/** A question that hangs for so long has no answer. */
const ANSWER_S = 3;

const startedMs = performance.now();
const say = (line: string): void => console.log(`[${((performance.now() - startedMs) / 1_000).toFixed(0).padStart(4)} s] ${line}`);
const failures: string[] = [];
const check = (isSo: boolean, what: string): void => {
  say(`${isSo ? "as expected" : "NOT AS EXPECTED"}: ${what}`);
  if (!isSo) failures.push(what);
};

/** The client writes without end; resolves when it has begun. */
async function write(client: Machine): Promise<void> {
  await client.run("(while :; do echo 'write -P 65 0 1M'; done | qemu-io -t none -f qcow2 /mnt/disk >/tmp/writer 2>&1 &)");
  const writes = "sed -n 's/^[^A-Z]*WRITE: \\([0-9]*\\) .*/\\1/p' /proc/self/mountstats";
  await client.run(`before=$(${writes}); until [ $(${writes}) -gt $before ]; do sleep 0.1; done`);
}

async function kill(client: Machine): Promise<void> {
  const seen = await client.run("pid=$(pidof qemu-io); kill -9 $pid; sleep 1; grep State /proc/$pid/status 2>/dev/null || echo gone");
  say(`killed; /proc says: ${seen.split("\n").at(-1)}`);
}

/** Roost's word on whether writes of the client are still under way. */
async function haveWritesEnded(client: Machine): Promise<boolean> {
  const ask = "node /roost/scripts/nfs/ask.ts writes /mnt/disk >/tmp/answer 2>&1 &";
  const wait = `until grep -q asked /tmp/answer; do sleep 0.1; done; sleep ${ANSWER_S}; cat /tmp/answer`;
  return (await client.run(`rm -f /tmp/answer; ${ask}\n${wait}`)).includes("ended");
}

/** The next owner gets the lock and writes. */
async function takeOver(server: Machine): Promise<void> {
  await server.run("until qemu-io -t none -f qcow2 -c 'write -P 66 0 1M' /mnt/disk >/dev/null 2>&1; do sleep 0.5; done");
}

/** The disk has what the next owner wrote. */
async function isNextOwners(server: Machine): Promise<boolean> {
  const read = await server.run("qemu-io -r -U -f qcow2 -c 'read -P 66 0 1M' /srv/vms/disk 2>&1");
  if (!read.includes("read 1048576/1048576")) throw new Error(`the disk cannot be read: ${read}`);
  return !read.includes("verification failed");
}

async function trials(server: Machine, client: Machine): Promise<void> {
  await client.run("until mount.nfs 10.0.0.1:/ /mnt -o vers=4.2; do sleep 1; done");
  const mount = JSON.parse(await client.run("node /roost/scripts/nfs/ask.ts mount /mnt 2>/dev/null")) as PoolMount;
  check(mount.type === "nfs4" && mount.leaseMs === LEASE_S * 1_000, `roost reads ${mount.type} with a lease of ${mount.leaseMs} ms`);

  say("killed, and the network is up");
  await write(client);
  await kill(client);
  check(await haveWritesEnded(client), "roost says that its writes have ended");

  say("killed, and the cable is pulled: what happens without the rule");
  await write(client);
  const cutMs = performance.now();
  await client.run("ip link set eth0 down; sleep 1");
  await kill(client);
  await takeOver(server);
  const tookMs = performance.now() - cutMs;
  check(tookMs <= lockTimeoutMs(mount), `the next owner has the lock ${(tookMs / 1_000).toFixed(0)} s after the cut`);
  check(await isNextOwners(server), "the disk is the next owner's");
  await client.run("ip link set eth0 up; sleep 15");
  check(!(await isNextOwners(server)), "the cable is back, and what the next owner wrote is overwritten");

  say("the client's host stands still, and goes on when another owner has the disk");
  await write(client);
  client.stop();
  await takeOver(server);
  client.resume();
  await server.run("sleep 15");
  check(await isNextOwners(server), "its lock is lost, and nothing of the next owner's is overwritten");
  await kill(client);
  await client.run("while pidof qemu-io; do sleep 1; done");

  say("the same with the rule");
  await write(client);
  await client.run("ip link set eth0 down; sleep 1");
  await kill(client);
  check(!(await haveWritesEnded(client)), "roost says that writes are under way");
  await client.reset();
  say("the client is reset");
  await takeOver(server);
  await server.run("sleep 15");
  check(await isNextOwners(server), "nothing of the next owner's is overwritten");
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
    say("making the machines' file systems");
    const images = await buildImages(work);
    say("booting");
    const both = [boot(images, "server"), boot(images, "client")] as const;
    // If one fails, the other is waited for, to be ended with the rest.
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
  say(`${failures.length} not as expected`);
  process.exitCode = 1;
}
