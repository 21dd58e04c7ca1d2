/** Disasters that the cluster storage recovers from, as in docs/how-to/storage-recovery.md. A guest is writing when each one strikes. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t, { type Test } from "tap";
import { nodeDirsEnv } from "../../scripts/lab/agent.ts";
import { roostOn, waitForAgent } from "../../scripts/lab/cluster.ts";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import type { GetStorageResponse__Output, Storage__Output } from "../../src/gen/roost/v1/storage.ts";
import { blockWriterDisk, countBlocks } from "../support/real/block-writer.ts";
import { cephMissing } from "../support/real/ceph.ts";
import { getCephDir, storageClusterForTest } from "../support/real/cluster-storage.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { LabStorage } from "../support/real/lab-storage.ts";

const STEP_MS = 150_000;
const DISK_MIB = 128;

t.setTimeout(1_800_000);
t.test("recovery of the cluster storage", { skip: cephMissing || (await labSkipReason()) }, async (t) => {
  const cluster = await storageClusterForTest(t, "storage-recovery", { fileSize: "2GiB" });
  await cluster.sampler.stop();
  const { sharedDir, nodes, subnet } = cluster.lab;
  const [n1, n2, n3] = nodes as [LabNode, LabNode, LabNode];
  const storage = new LabStorage(cluster.lab);
  const roost = (line: string, node = n1): Promise<string> => roostOn(node, line.split(" "), STEP_MS);
  const step = (name: string, body: (t: Test) => Promise<void>): Promise<unknown> =>
    t.test(name, { skip: t.passing() ? false : "an earlier step has failed", timeout: 4 * STEP_MS }, async (t) => {
      await body(t);
      await until("all monitors and disks", ({ monitors, disks }) => monitors.length === 3 && [...monitors, ...disks].every(isUp));
      const before = countAcknowledged();
      await waitFor("the guest to write again", () => countAcknowledged() > before + 5, STEP_MS, { everyMs: 500 });
      await storage.waitForClean();
      const acknowledged = countAcknowledged();
      const stored = countBlocks(await storage.readDisk("writer", "vda"));
      t.ok(stored >= acknowledged, `Ceph has ${stored} blocks without a gap, and had acknowledged ${acknowledged}`);
    });
  const isUp = ({ state }: { state: string }): boolean => state === "up" || state === "slow";
  const until = (what: string, holds: (storage: Storage__Output) => boolean): Promise<Storage__Output> =>
    waitFor(
      what,
      async (saw) => {
        // It exits with an error while the storage is unhealthy.
        const { stdout } = await cluster.roostOn(n1, ["storage", "show", "-o", "json"]);
        const now = stdout === "" ? null : (JSON.parse(stdout) as GetStorageResponse__Output).storage;
        saw(now && { ...now, tasks: now.tasks.map(({ action, waits }) => [action, waits[0]?.text]) });
        return now !== null && holds(now) ? now : null;
      },
      STEP_MS,
      { everyMs: 1_000 },
    );
  const untilHint = (text: string): Promise<unknown> => until(`the hint "${text}"`, (now) => JSON.stringify(now).includes(text));
  const recover = `storage recover --yes --wait --timeout ${STEP_MS - 10_000}ms`;

  /** Cuts the power, and boots without the agent. */
  const halt = async (node: LabNode): Promise<void> => {
    await node.kill("all");
    await node.setAgent(null);
    await node.powerOn();
  };
  const start = async (...hosts: LabNode[]): Promise<void> => {
    for (const node of hosts) await node.startAgent();
    await Promise.all(hosts.map(waitForAgent));
  };
  /** The files that stand for its other disks can stay. */
  const reinstall = (node: LabNode, { keepsOsds }: { keepsOsds: boolean }): void => {
    const cephDir = getCephDir(node);
    const list = (dir: string): string[] => readdirSync(dir).map((name) => join(dir, name));
    const kept = (path: string): boolean => keepsOsds && (cephDir.startsWith(path) || path.endsWith(".img"));
    for (const path of [...list(cephDir), ...list(node.dataDir), nodeDirsEnv(node).ROOST_ETC])
      if (!kept(path)) rmSync(path, { recursive: true, force: true });
  };
  const joinAnew = async (node: LabNode): Promise<void> => {
    await node.startAgent({ kind: "join", token: (await roost("token create --voter")).trim().split("\n").at(-1)!, witness: false });
    await waitForAgent(node);
    await node.agentHasJoined();
  };

  // The guest writes each block to its second disk once Ceph has acknowledged it. That disk is a plain file, and so an independent record.
  const [recordPath, backupPath, keyPath] = ["acknowledged.img", "state.backup", "recovery-key"].map((name) => join(sharedDir, name));
  const countAcknowledged = (): number => countBlocks(readFileSync(recordPath!));
  writeFileSync(recordPath!, Buffer.alloc(DISK_MIB * 2 ** 20));
  writeFileSync(join(sharedDir, "writer.img"), blockWriterDisk());
  const disks = `{pool: cluster, source: shared/writer.img, size: ${DISK_MIB}MiB}, {pool: shared, source: shared/acknowledged.img, clone: false, format: raw}`;
  await cluster.must(["vm", "create", "-f", "-", "--wait"], { input: `name: writer\ncpus: 1\nmemory: 16MiB\ndisks: [${disks}]` });
  const backUpState = async (): Promise<void> => {
    rmSync(backupPath!, { force: true });
    await roost(`state backup ${backupPath}`);
  };

  await step("a host is reinstalled, and keeps its disks", async (t) => {
    const readPlacement = async (): Promise<string> =>
      JSON.stringify((await storage.query<{ pg_stats: { up: number[] }[] }>("pg", "ls")).pg_stats.map(({ up }) => up));
    const placement = await readPlacement();
    await halt(n3);
    reinstall(n3, { keepsOsds: true });
    await cluster.untilNodes("down", ["n3"], ({ state }) => state === "unreachable" || state === "fenced");
    await roost("node delete n3 --dead --confirmed --keep-disks --wait");
    await untilHint("roost storage recover");
    await joinAnew(n3);
    t.equal((await roost("storage recover --dry-run")).trim(), "Take back n3:file, with all data.");
    await roost(recover);
    await until("three disks", ({ disks }) => disks.filter(isUp).length === 3);
    await storage.waitForClean();
    t.equal(await readPlacement(), placement, "no data has moved");
  });

  await step("the state is older than the storage", async () => {
    await backUpState();
    await roost("storage disk add n2 --file-size 2GiB --yes --wait");
    await Promise.all(nodes.map(halt));
    await n1.must(`cd ${n1.dataDir} && mkdir old && mv identity.json state raft* old`);
    await roost(`state restore ${backupPath} --as n1 --off n2,n3 --listen ${n1.ip} --yes`);
    await start(n1);
    for (const node of [n2, n3]) await roost(`cluster rejoin ${n1.ip}:7710 --yes`, node);
    await start(n2, n3);
    await untilHint("take them back");
    await roost(recover);
    await until("four disks", ({ disks }) => disks.length === 4);
  });

  await step("all system disks are lost", async () => {
    writeFileSync(keyPath!, await roost("cluster recovery-key create"), { mode: 0o600 });
    await backUpState();
    await Promise.all(nodes.map(halt));
    for (const node of nodes) reinstall(node, { keepsOsds: true });
    await roost(`state restore ${backupPath} --recovery-key-file ${keyPath} --as n1 --off n2,n3 --listen ${n1.ip} --yes`);
    await start(n1);
    for (const { name } of [n2, n3]) await roost(`node delete ${name} --dead --confirmed --keep-disks --wait`);
    await Promise.all([n2, n3].map(joinAnew));
    await roost(recover);
  });

  await step("two of three nodes are lost", async (t) => {
    await Promise.all([n2, n3].map(halt));
    await n1.stopAgent();
    t.match(await roost("cluster recover --off n2,n3 --yes"), /roost storage recover/);
    await start(n1);
    const { stderr } = await cluster.roostOn(n1, recover.split(" "));
    await roost(`${recover} --accept-loss ${/--accept-loss (\w+)/.exec(stderr)![1]}`);
    await untilHint("only one node has disks");
    for (const node of [n2, n3]) {
      await roost(`node delete ${node.name} --dead --confirmed --wait`);
      reinstall(node, { keepsOsds: false });
    }
    await Promise.all([n2, n3].map(joinAnew));
    for (const { name } of [n2, n3]) await roost(`storage disk add ${name} --file-size 2GiB --yes`);
  });

  /** Adds the address first, so that the old one stays the source of connections until it is removed. */
  const renumber = async (node: LabNode, address: string, meanwhile = async (): Promise<void> => {}): Promise<void> => {
    const [, link, old] = /^\d+: (\S+) +inet (\S+)/.exec(await node.must(`ip -o address show to ${subnet}.0/24`))!;
    await node.must(`echo 1 > /proc/sys/net/ipv4/conf/${link}/promote_secondaries && ip address add ${address}/24 dev ${link}`);
    await meanwhile();
    await node.must(`ip address delete ${old} dev ${link}`);
  };

  await step("one node gets a new address", async () => {
    const address = `${subnet}.52`;
    await renumber(n2, address, async () => {
      await roost(`node set n2 --address ${address}`);
      await until("the monitor to move", ({ monitors }) => monitors.some((one) => one.address === address && isUp(one)));
    });
    await waitFor("the old address to be given up", async () => !/ceph-|python|qemu/.test(await n2.must(`ss -Htnp src ${n2.ip}`)), STEP_MS);
  });

  await step("the whole rack gets new addresses", async () => {
    await Promise.all(nodes.map(halt));
    const addresses = nodes.map((_, index) => `${subnet}.${61 + index}`);
    for (const [index, node] of nodes.entries()) {
      await renumber(node, addresses[index]!);
      await roost(`node readdress ${nodes.map(({ name }, at) => `${name}=${addresses[at]}`).join(" ")}`, node);
    }
    await start(...nodes);
    await untilHint("new addresses");
    await roost(recover);
  });
});
