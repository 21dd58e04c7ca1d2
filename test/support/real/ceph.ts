/** The smallest real Ceph cluster: one monitor, one manager and one OSD on loopback, with the pool `roost`. */
import { execFileSync, spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { sleep } from "../../../src/base/async/timeout.ts";
import { CEPH_CLIENT } from "../../../src/model/ceph/ceph.ts";
import { CEPH_POOL } from "../../../src/model/pool/storage-policy.ts";
import { CephClient, type CephConnection } from "../../../src/storage/ceph/client.ts";
import { removeDaemons, startReaper } from "../../../scripts/lab/reaper.ts";

/** For tap's `skip` option. */
export const cephMissing = !existsSync("/usr/bin/ceph-osd") && "needs Ceph: run `node scripts/packages.ts`";

export interface TestCeph {
  admin: CephClient;
  /** By entity. */
  keys: Record<string, string>;
  /** A user with the `rbd` profile. */
  user: CephConnection;
  /** For `ceph -c` and `rbd -c`, as the administrator. */
  configPath: string;
  /** Creates another RBD pool. */
  createPool: (name: string) => Promise<void>;
  stop: () => Promise<void>;
}

const START_TIMEOUT_MS = 120_000;

export function createCephKey(): string {
  return execFileSync("ceph-authtool", ["--gen-print-key"], { encoding: "utf8" }).trim();
}

/** @param address where it listens. Every address in 127.0.0.0/8 is local, so by default it takes a random one, and tests can run side by side. */
export async function startCeph({
  address = `127.${randomInt(1, 255)}.${randomInt(255)}.1`,
  sizeBytes = 8 * 2 ** 30,
} = {}): Promise<TestCeph> {
  const dir = mkdtempSync(join(tmpdir(), "roost-ceph-"));
  startReaper("daemons", dir);
  const fsid = randomUUID();
  const osdUuid = randomUUID();
  const monitors = `v2:${address}:3300`;
  const configPath = join(dir, "ceph.conf");
  const keys: Record<string, string> = {};
  const key = (entity: string): string => (keys[entity] ??= createCephKey());
  const entry = (entity: string, caps: Record<string, string>): string =>
    [`[${entity}]`, `key = ${key(entity)}`, ...Object.entries(caps).map(([daemon, cap]) => `caps ${daemon} = "${cap}"`), ""].join("\n");
  const all = { mon: "allow *", osd: "allow *", mgr: "allow *" };
  const rbd = { mon: "profile rbd", osd: "profile rbd", mgr: "profile rbd" };
  const keyring = [entry("mon.", all), entry("client.admin", all), entry("mgr.a", all), entry(`client.${CEPH_CLIENT}`, rbd)];
  writeFileSync(join(dir, "keyring"), [...keyring, entry("osd.0", all)].join(""));
  writeFileSync(join(dir, "mon.keyring"), keyring.join(""));
  writeFileSync(configPath, formatConfig({ dir, fsid, address, sizeBytes }));
  for (const name of ["mon", "mgr", "osd"]) mkdirSync(join(dir, name));

  const daemons: ReturnType<typeof spawn>[] = [];
  const run = (program: string, ...args: string[]): void => void execFileSync(program, args, { stdio: "pipe" });
  // Debian 13 builds Ceph with a relative `osd_class_dir`. From another directory, an OSD would not support RBD.
  const start = (program: string, id: string): void =>
    void daemons.push(spawn("setpriv", ["--pdeathsig", "KILL", program, "-f", "-c", configPath, "-i", id], { stdio: "ignore", cwd: "/" }));
  const admin = new CephClient({ monitors, entity: "client.admin", key: key("client.admin") });
  const command: CephClient["command"] = (words, options) => admin.command(words, { timeoutMs: START_TIMEOUT_MS, ...options });
  const createPool = async (pool: string): Promise<void> => {
    await command({ prefix: "osd pool create", pool, pg_num: 4 });
    await command({ prefix: "osd pool application enable", pool, app: "rbd" });
  };
  const stop = async (): Promise<void> => {
    admin.close();
    const running = daemons.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null);
    await Promise.all(running.map((daemon) => (daemon.kill("SIGKILL"), once(daemon, "exit"))));
    await removeDaemons(dir);
  };
  const isReady = async (): Promise<boolean> => {
    const { pgmap } = await admin.query<{ pgmap: { pgs_by_state?: { state_name: string }[]; bytes_total: number } }>({ prefix: "status" });
    return pgmap.bytes_total > 0 && pgmap.pgs_by_state?.every(({ state_name }) => state_name.startsWith("active")) === true;
  };

  try {
    run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", `[${monitors}]`, join(dir, "monmap"));
    run("ceph-mon", "-c", configPath, "-i", "a", "--mkfs", "--monmap", join(dir, "monmap"), "--keyring", join(dir, "mon.keyring"));
    start("ceph-mon", "a");
    await command({ prefix: "osd new", uuid: osdUuid }, { input: JSON.stringify({ cephx_secret: key("osd.0") }) });
    start("ceph-mgr", "a");
    run("ceph-osd", "-c", configPath, "-i", "0", "--mkfs", "--osd-uuid", osdUuid, "--no-mon-config");
    start("ceph-osd", "0");
    await createPool(CEPH_POOL);
    for (const deadlineMs = performance.now() + START_TIMEOUT_MS; !(await isReady()); await sleep(200))
      if (performance.now() > deadlineMs) throw new Error("Ceph did not start");
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    admin,
    keys,
    user: { monitors, entity: `client.${CEPH_CLIENT}`, key: key(`client.${CEPH_CLIENT}`) },
    configPath,
    createPool,
    stop,
  };
}

function formatConfig({ dir, fsid, address, sizeBytes }: { dir: string; fsid: string; address: string; sizeBytes: number }): string {
  return `[global]
fsid = ${fsid}
mon host = v2:${address}:3300
keyring = ${dir}/keyring
ms bind msgr1 = false
admin socket =
log file =
mon cluster log to file = false
crash dir = ${dir}
run dir = ${dir}
osd pool default size = 1
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
mon allow pool delete = true
mon data avail crit = 1
paxos propose interval = 0.02
paxos min wait = 0.01
mgr tick period = 1
mgr stats period = 1
mgr initial modules =
[mon]
mon data = ${dir}/mon
[mgr]
mgr data = ${dir}/mgr
mgr module path = ${dir}/mgr
[osd]
public addr = ${address}
cluster addr = ${address}
osd data = ${dir}/osd
bluestore block size = ${sizeBytes}
bluestore cache autotune = false
bluestore cache size = 67108864
osd op num shards = 1
osd mclock skip benchmark = true
`;
}
