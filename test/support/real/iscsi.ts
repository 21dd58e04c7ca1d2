/** Two nodes with an iSCSI pool and real tgtd, in one process. */
import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import { confine } from "../../../src/base/process/jail.ts";
import type { ServiceManager } from "../../../src/base/process/services.ts";
import type { Pool } from "../../../src/model/pool/pool.ts";
import { toQemuImage } from "../../../src/model/volume/qemu-image.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { IscsiHost } from "../../../src/storage/iscsi/host.ts";
import { parseRequest } from "../../../src/storage/iscsi/protocol.ts";
import type { OpenOptions, StoragePool, VolumeLocation } from "../../../src/storage/pool.ts";
import type { VolumeBytes } from "../../contract/pool.ts";
import { testNode, testPool, testView } from "../cluster/builders.ts";
import { runUnconfined } from "./programs.ts";

/** For tap's `skip` option. */
export const tgtMissing =
  (!existsSync("/usr/sbin/tgtd") || process.getuid?.() !== 0) && "needs root and tgt: run `node scripts/packages.ts`";

export interface IscsiNode {
  pool: StoragePool;
  host: IscsiHost;
  /** As after a restart of the agent. */
  reload(): Promise<IscsiNode>;
  killTgtd(): Promise<void>;
  /** Restores tgtd's configuration, and revokes nothing. */
  restore(): Promise<unknown[]>;
}

type OpenBacking = (options: OpenOptions & { runDir: string }) => Promise<StoragePool>;

/** Without `openBacking`, the pool is in a directory of node a */
export async function openIscsiNodes(
  t: Test,
  { name = "luns", openBacking }: { name?: string; openBacking?: OpenBacking } = {},
): Promise<{ a: IscsiNode; b: IscsiNode; dir: string }> {
  const dir = mkdtempSync(join(tmpdir(), "roost-iscsi-"));
  const daemons = new Map<string, ChildProcess>();
  const stop = async (name: string): Promise<void> => {
    const daemon = daemons.get(name);
    if (daemon?.kill("SIGKILL") === true) await once(daemon, "exit");
    daemons.delete(name);
  };
  t.teardown(async () => {
    await Promise.all([...daemons.keys()].map(stop));
    rmSync(dir, { recursive: true, force: true });
  });
  const services: ServiceManager = {
    async ensure(spec) {
      const { name } = spec;
      const { command, env } = confine(spec.command, { ...spec, parentDeathSignal: "KILL" });
      if (!daemons.has(name)) daemons.set(name, spawn(command[0], command.slice(1), { env, stdio: "ignore" }));
      return { pid: daemons.get(name)?.pid ?? null, command: spec.command, problem: null };
    },
    stop,
    list: async () => [...daemons.keys()],
  };
  const subnet = `127.${randomInt(1, 255)}.${randomInt(255)}`;
  const nodes = ["a", "b"].map((id, i) => ({ ...testNode(id, {}), apiAddress: `${subnet}.${i + 1}:7710` }));
  const settings = { backing: "data", ...(openBacking === undefined && { node: "a" }) };
  const row: Pool = { id: `p-${name}`, name, kind: "iscsi", shared: true, settings, createdAtMs: 0, revision: 0 };
  const view = testView(nodes, [], [row]);
  const hosts = new Map<string, IscsiHost>();

  const open = async (nodeId: string): Promise<IscsiNode> => {
    const dataDir = join(dir, nodeId);
    const options = { nodeId, mayInitialise: true, runDir: join(dataDir, "run") };
    const backing = await (openBacking?.(options) ?? openPool({ ...testPool("data", false), path: join(dataDir, "data") }, options));
    const host = await IscsiHost.load({
      ...options,
      view: () => view,
      findPool: () => backing,
      async callNode(node, { operation, params }, { signal }) {
        return { result: JSON.stringify(await hosts.get(node.id)!.serve(nodeId, row, parseRequest(operation, params), signal)) };
      },
      services,
      dataDir,
    });
    hosts.set(nodeId, host);
    return {
      pool: await openPool(row, { ...options, iscsi: host }),
      host,
      reload: () => open(nodeId),
      killTgtd: () => stop(`roost-tgtd-${nodeId}`),
      restore: () => host.gateway.sync({ keepsExport: () => true, keepsFence: () => true }),
    };
  };
  return { a: await open("a"), b: await open("b"), dir };
}

export async function runQemuIo(at: VolumeLocation, command: string, flags: readonly string[] = []): Promise<string> {
  const { objects, filename } = toQemuImage(at);
  return (await runUnconfined("qemu-io", [...objects, ...flags, "-c", command, filename], { timeoutMs: 30_000 })).stdout;
}

export const QEMU_BYTES: VolumeBytes = {
  async write(at, position, text) {
    const { objects, filename } = toQemuImage(at);
    const commands = [...Buffer.from(text)].flatMap((byte, i) => ["-c", `write -P ${byte} ${position + i} 1`]);
    await runUnconfined("qemu-io", [...objects, ...commands, filename], { timeoutMs: 30_000 });
  },
  async read(at, position, bytes) {
    const dump = await runQemuIo(at, `read -v ${position} ${bytes}`, ["-r"]);
    const hex = [...dump.matchAll(/^[0-9a-f]{8}: +((?:[0-9a-f]{2} )+)/gm)].map(([, line = ""]) => line.replaceAll(" ", ""));
    return Buffer.from(hex.join(""), "hex").toString();
  },
};

/**
 * Keeps one connection open, as a guest does. The returned function writes on it. An initiator that is locked out retries forever, so a write
 * counts as refused after `waitMs`.
 */
export async function connectWriter(t: Test, at: VolumeLocation, refusedMs = 1_500): Promise<(waitMs?: number) => Promise<boolean>> {
  const { objects, filename } = toQemuImage(at);
  const child = spawn("stdbuf", ["-oL", "qemu-io", ...objects, "-t", "none", filename], { stdio: ["pipe", "pipe", "ignore"] });
  t.teardown(() => void child.kill("SIGKILL"));
  child.stdin.on("error", () => {});
  const send = async (command: string, waitMs: number): Promise<string> => {
    child.stdin.write(`${command}\n`);
    const signal = AbortSignal.timeout(waitMs);
    let output = "";
    while (!/wrote|failed|\dMiB|\d MiB/.test(output) && !signal.aborted)
      output += String(await once(child.stdout, "data", { signal }).catch(() => ""));
    return output;
  };
  if ((await send("length", 20_000)) === "") throw new Error("qemu-io could not open the LUN");
  return async (waitMs = refusedMs) => (await send("write -P 7 0 512", waitMs)).includes("wrote");
}

/**
 * A CD that boots by El Torito, without a file system, and writes `ISO!` to the second sector of the first disk. Assembled from (16-bit, at 0x7c00):
 *
 *   xor %ax,%ax; mov %ax,%ds; mov %ax,%es; movl $0x214f5349,0x8000
 *   mov $0x0301,%ax; mov $0x8000,%bx; mov $2,%cx; mov $0x80,%dx; int $0x13
 *   stop: hlt; jmp stop
 */
export function bootableIso(): Buffer {
  const iso = Buffer.alloc(2 ** 20);
  const sector = (n: number): Buffer => iso.subarray(n * 2048);
  sector(17).write("\0CD001\x01EL TORITO SPECIFICATION", "latin1");
  sector(17).writeUInt32LE(18, 0x47);
  // The boot catalog: a validation entry with its checksum, then a bootable entry of four sectors, without emulation, at block 19.
  sector(18).write(`01${"00".repeat(27)}aa5555aa` + "8800000000000400" + "13000000", "hex");
  sector(19).write("31c08ed88ec066c706008049534f21b80103bb0080b90200ba8000cd13f4ebfd", "hex");
  return iso;
}
