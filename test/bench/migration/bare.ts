/** Live migration between two QEMUs without libvirt or roost. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { waitFor } from "../../../scripts/lab/wait.ts";

const LIMIT_MS = 300_000;

export interface Measurement {
  seconds: number;
  cpuSeconds: number;
}

/** User and system time of all threads. */
export function readCpuSeconds(pids: readonly number[]): number {
  const fields = pids.flatMap((pid) => readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)!.split(" ").slice(11, 13));
  return fields.reduce((sum, ticks) => sum + Number(ticks) / 100, 0);
}

/** Migrates a guest that boots from `disk`. The CPU time is that of the relays, or else of the QEMUs. */
export async function migrateBare(through: "relay" | "tls", disk: Buffer, memoryMib: number): Promise<Measurement> {
  const dir = mkdtempSync(join(tmpdir(), "roost-bench-"));
  const at = (name: string): string => join(dir, name);
  const children: ChildProcess[] = [];
  const startQemu = async (name: "client" | "server", more: string[]) => {
    const tls = through === "tls" ? `-object tls-creds-psk,id=tls,endpoint=${name},dir=${dir}` : "";
    const args = `-nodefaults -display none -m ${memoryMib} -drive file=${at("disk")},format=raw,file.locking=off
      -serial file:${at(`${name}.log`)} -qmp unix:${at(name)},server=on,wait=off ${tls}`;
    children.push(spawn("qemu-system-x86_64", [...args.trim().split(/\s+/), ...more], { stdio: "inherit" }));
    await waitFor("QEMU's monitor", () => existsSync(at(name)), LIMIT_MS);
    const call = openMonitor(at(name));
    await call("qmp_capabilities");
    await call("migrate-set-parameters", { "max-bandwidth": 2 ** 40, ...(through === "tls" && { "tls-creds": "tls" }) });
    return call;
  };
  const startRelay = async (role: string, ...args: string[]): Promise<string> => {
    const relay = spawn(process.execPath, [join(import.meta.dirname, "relay.ts"), role, at("pem"), ...args], {
      stdio: ["ignore", "pipe", 2],
    });
    children.push(relay);
    return String(await once(relay.stdout!, "data")).trim();
  };
  try {
    writeFileSync(at("disk"), disk);
    writeFileSync(at("keys.psk"), `qemu:${randomBytes(32).toString("hex")}\n`);
    const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=relay -keyout - -out -".split(" ");
    writeFileSync(at("pem"), execFileSync("openssl", request, { stdio: ["ignore", "pipe", "ignore"] }));
    const [source, target] = [await startQemu("client", []), await startQemu("server", ["-incoming", "defer"])];
    await waitFor("the guest to fill its memory", () => readFileSync(at("client.log"), "latin1").includes("filled"), LIMIT_MS);
    await target("migrate-incoming", { uri: through === "relay" ? `unix:${at("in")}` : "tcp:127.0.0.1:0" });
    if (through === "relay") {
      await startRelay("receive", at("in"), await startRelay("send", at("out")));
      await waitFor("the relay", () => existsSync(at("out")), LIMIT_MS);
    }
    const { "socket-address": [address] = [] } = await target("query-migrate");
    const pids = children.slice(-2).map(({ pid }) => pid!);
    const [startMs, cpuBefore] = [performance.now(), readCpuSeconds(pids)];
    await source("migrate", { uri: through === "relay" ? `unix:${at("out")}` : `tcp:127.0.0.1:${address?.port}` });
    await waitFor("the migration", async () => (await target("query-status")).status === "running", LIMIT_MS, { everyMs: 10 });
    return { seconds: (performance.now() - startMs) / 1_000, cpuSeconds: readCpuSeconds(pids) - cpuBefore };
  } finally {
    for (const child of children) child.kill("SIGKILL");
    rmSync(dir, { recursive: true, force: true });
  }
}

interface Reply {
  status?: string;
  "socket-address"?: { port?: string }[];
}

/** A QMP client for one call at a time. */
function openMonitor(path: string): (command: string, args?: object) => Promise<Reply> {
  const socket = connect(path);
  const lines = createInterface(socket)
    .on("error", () => {})
    [Symbol.asyncIterator]();
  return async (execute, args = {}) => {
    socket.write(`${JSON.stringify({ execute, arguments: args })}\n`);
    for (;;) {
      const message = JSON.parse(String((await lines.next()).value)) as { return?: Reply; error?: { desc: string } };
      if (message.error !== undefined) throw new Error(`${execute}: ${message.error.desc}`);
      if (message.return !== undefined) return message.return;
    }
  };
}
