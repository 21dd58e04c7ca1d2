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
import { type FullGuest, READY } from "./guest.ts";

const LIMIT_MS = 300_000;

export interface Measurement {
  /** From the first byte until the guest runs on the target, whose QEMU was started before. */
  seconds: number;
  downtimeMs: number;
  cpuSeconds: number;
}

/** User and system time of all threads. */
export function readCpuSeconds(pids: readonly number[]): number {
  const fields = pids.flatMap((pid) => readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)!.split(" ").slice(11, 13));
  return fields.reduce((sum, ticks) => sum + Number(ticks) / 100, 0);
}

export interface BareGuest {
  /** Migrates it to a new QEMU. The CPU time is that of the relays, or else of the QEMUs. */
  migrate(through: "relay" | "tls"): Promise<Measurement>;
  close(): void;
}

export async function startBareGuest({ kernelPath, initrdPath, cmdline, memoryMib }: FullGuest): Promise<BareGuest> {
  const dir = mkdtempSync(join(tmpdir(), "roost-bench-"));
  let count = 0;
  const at = (name: string): string => join(dir, `${name}.${count}`);
  const pem = join(dir, "pem");
  const children: ChildProcess[] = [];
  const close = (): void => {
    for (const child of children) child.kill("SIGKILL");
    rmSync(dir, { recursive: true, force: true });
  };
  const startQemu = async (...more: string[]) => {
    const args = `-nodefaults -display none -m ${memoryMib} -kernel ${kernelPath} -initrd ${initrdPath} -serial file:${at("log")}
      -qmp unix:${at("qmp")},server=on,wait=off -object tls-creds-psk,id=client,endpoint=client,dir=${dir}
      -object tls-creds-psk,id=server,endpoint=server,dir=${dir}`;
    const child = spawn("qemu-system-x86_64", [...args.split(/\s+/), "-append", cmdline, ...more], { stdio: "inherit" });
    children.push(child);
    await waitFor("QEMU's monitor", () => existsSync(at("qmp")), LIMIT_MS);
    const monitor = openMonitor(at("qmp"));
    await monitor.call("qmp_capabilities");
    return { child, ...monitor };
  };
  const startRelay = async (role: string, ...args: string[]): Promise<string> => {
    const relay = spawn(process.execPath, [join(import.meta.dirname, "relay.ts"), role, pem, ...args], { stdio: ["ignore", "pipe", 2] });
    children.push(relay);
    return String(await once(relay.stdout!, "data")).trim();
  };
  let source: Awaited<ReturnType<typeof startQemu>>;
  const migrate: BareGuest["migrate"] = async (through) => {
    count++;
    const target = await startQemu("-incoming", "defer");
    const parameters = (creds: string): object => ({ "max-bandwidth": 2 ** 40, "tls-creds": through === "tls" ? creds : "" });
    await source.call("migrate-set-parameters", parameters("client"));
    await target.call("migrate-set-parameters", parameters("server"));
    await target.call("migrate-incoming", { uri: through === "relay" ? `unix:${at("in")}` : "tcp:127.0.0.1:0" });
    if (through === "relay") {
      await startRelay("receive", at("in"), await startRelay("send", at("out")));
      await waitFor("the relay", () => existsSync(at("out")), LIMIT_MS);
    }
    const { "socket-address": [address] = [] } = await target.call("query-migrate");
    const pids = (through === "relay" ? children.slice(-2) : [source.child, target.child]).map(({ pid }) => pid!);
    const startMs = performance.now();
    const cpuBefore = readCpuSeconds(pids);
    await source.call("migrate", { uri: through === "relay" ? `unix:${at("out")}` : `tcp:127.0.0.1:${address?.port}` });
    await waitFor("the migration", async () => (await target.call("query-status")).status === "running", LIMIT_MS, { everyMs: 10 });
    const seconds = (performance.now() - startMs) / 1_000;
    const cpuSeconds = readCpuSeconds(pids) - cpuBefore;
    // A call also reads the events that came before its reply.
    await Promise.all([source.call("query-status"), target.call("query-status")]);
    const downtimeMs = target.eventsMs.get("RESUME")! - source.eventsMs.get("STOP")!;
    const ended = children.splice(0, children.length, target.child).filter((child) => child !== target.child);
    await Promise.all(ended.filter((child) => child.kill("SIGKILL")).map((child) => once(child, "exit")));
    source = target;
    return { seconds, downtimeMs, cpuSeconds };
  };
  try {
    writeFileSync(join(dir, "keys.psk"), `qemu:${randomBytes(32).toString("hex")}\n`);
    const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=relay -keyout - -out -".split(" ");
    writeFileSync(pem, execFileSync("openssl", request, { stdio: ["ignore", "pipe", "ignore"] }));
    source = await startQemu();
    await waitFor("the guest to fill its memory", () => readFileSync(at("log"), "latin1").includes(READY), LIMIT_MS);
    return { migrate, close };
  } catch (error) {
    close();
    throw error;
  }
}

interface Reply {
  status?: string;
  "socket-address"?: { port?: string }[];
}

interface Message {
  return?: Reply;
  error?: { desc: string };
  event?: string;
  timestamp?: { seconds: number; microseconds: number };
}

/** A QMP client for one call at a time. `eventsMs` says when each kind of event last happened. */
function openMonitor(path: string): { call: (command: string, args?: object) => Promise<Reply>; eventsMs: Map<string, number> } {
  const socket = connect(path);
  const eventsMs = new Map<string, number>();
  const lines = createInterface(socket)
    .on("error", () => {})
    [Symbol.asyncIterator]();
  const call = async (execute: string, args = {}): Promise<Reply> => {
    socket.write(`${JSON.stringify({ execute, arguments: args })}\n`);
    for (;;) {
      const { error, event = "", timestamp, return: reply } = JSON.parse(String((await lines.next()).value)) as Message;
      if (error !== undefined) throw new Error(`${execute}: ${error.desc}`);
      if (reply !== undefined) return reply;
      if (timestamp !== undefined) eventsMs.set(event, timestamp.seconds * 1_000 + timestamp.microseconds / 1_000);
    }
  };
  return { call, eventsMs };
}
