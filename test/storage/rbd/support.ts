/** `rbd` pools on a real Ceph cluster, and QEMU's tools as their clients. */
import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { promisify } from "node:util";
import type { Test } from "tap";
import { CEPH_CLIENT } from "../../../src/model/ceph/ceph.ts";
import { CEPH_POOL } from "../../../src/model/pool/storage-policy.ts";
import type { Pool } from "../../../src/model/pool/pool.ts";
import { toQemuImage } from "../../../src/model/volume/qemu-image.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import type { OpenOptions, StoragePool, VolumeLocation } from "../../../src/storage/pool.ts";
import type { VolumeBytes } from "../../contract/pool.ts";
import type { TestCeph } from "../../support/real/ceph.ts";
import { poolRow } from "../support.ts";

export const run = promisify(execFile);

export function rbdRow(ceph: TestCeph, over: Partial<Pool> = {}): Pool {
  const settings = { monitors: ceph.user.monitors, pool: CEPH_POOL, user: CEPH_CLIENT, ...over.settings };
  const { path: _path, ...row } = poolRow("", { id: randomUUID(), kind: "rbd", ...over, settings });
  return row;
}

export async function openRbd(t: Test, row: Pool, nodeId: string, key: string, options: Partial<OpenOptions> = {}): Promise<StoragePool> {
  const runDir = `${t.testdirName}-run/${nodeId}`;
  const pool = await openPool(row, {
    nodeId,
    runDir,
    mayInitialise: false,
    secrets: async () => ({ key }),
    limits: { statusMs: 30_000 },
    ...options,
  });
  t.teardown(() => pool.forget?.().then(() => run("rm", ["-rf", `${t.testdirName}-run`])));
  return pool;
}

/** A new, empty pool as two nodes see it. */
export async function openOnTwoNodes(t: Test, ceph: TestCeph, over: Partial<Pool> = {}): Promise<{ a: StoragePool; b: StoragePool }> {
  const row = rbdRow(ceph, over);
  return { a: await openRbd(t, row, "a", ceph.user.key), b: await openRbd(t, row, "b", ceph.user.key) };
}

export async function qemuIo(at: VolumeLocation, ...commands: string[]): Promise<string> {
  const { objects, filename } = toQemuImage(at);
  return (await run("qemu-io", [...objects, "-t", "none", "-d", "unmap", ...commands.flatMap((one) => ["-c", one]), filename])).stdout;
}

export const RBD_BYTES: VolumeBytes = {
  write: async (at, position, text) =>
    void (await qemuIo(at, ...[...Buffer.from(text)].map((byte, i) => `write -q -P ${byte} ${position + i} 1`))),
  async read(at, position, bytes) {
    const dump = await qemuIo(at, `read -v ${position} ${bytes}`);
    return Buffer.from([...dump.matchAll(/^\w+: {2}((?:\w\w )+)/gm)].map(([, hex]) => hex!.replaceAll(" ", "")).join(""), "hex").toString();
  },
};

export interface OpenClient {
  /** Returns true if Ceph acknowledged it. */
  write: () => Promise<boolean>;
  signal(signal: NodeJS.Signals): void;
  crash(): Promise<unknown>;
}

/** Keeps the volume open, as a guest's QEMU does. */
export async function connect(t: Test, at: VolumeLocation): Promise<OpenClient> {
  const { objects, filename } = toQemuImage(at);
  const child = spawn("qemu-io", [...objects, "-t", "none", filename], { stdio: ["pipe", "pipe", "ignore"] });
  t.teardown(() => void child.kill("SIGKILL"));
  const readUntilPrompt = async (): Promise<string> => {
    let output = "";
    while (!output.endsWith("qemu-io> ")) output += String((await once(child.stdout, "data"))[0]);
    return output;
  };
  await readUntilPrompt();
  return {
    write: async () => (child.stdin.write("write -P 1 0 512\n"), (await readUntilPrompt()).includes("wrote 512/512")),
    signal: (signal) => void child.kill(signal),
    crash: () => (child.kill("SIGKILL"), once(child, "exit")),
  };
}
