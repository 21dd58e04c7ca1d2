/**
 * Real guests that read and write their disks on request (init.sh). The lab's QEMU is a wrapper that boots every VM into that guest, whatever its disks
 * hold, and connects its second serial port to a socket in one directory.
 */
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { ensureGuest, guestCmdline } from "../../../scripts/guest.ts";
import { cpioArchive } from "../../../scripts/guest/cpio.ts";
import { sleep } from "../../../src/base/async/timeout.ts";
import type { Random } from "../../../src/base/random.ts";
import { listGuestVolumes, toContent } from "../data-model.ts";
import { BLOCKS, type Guest, type Judge } from "../testbed.ts";

/** A request is lost if the guest has not opened its port yet. */
const TIMEOUT_MS = { booting: 1_500, running: 10_000 };
const MAX_PAUSE_MS = 2_000;
const MAX_REBOOT_MS = 60_000;
const isUuid = (word: string): boolean => /^[\da-f-]{36}$/.test(word);
const QEMU = "/usr/bin/qemu-system-x86_64";

/** Writes the guest's files. Returns shell lines that put the wrapper in place, for each boot of a node. */
export async function prepareGuests(dir: string): Promise<string> {
  const { kernelPath, initrdPath } = await ensureGuest(() => {});
  const base = readFileSync(initrdPath);
  const init = cpioArchive([{ path: "init", kind: "file", content: readFileSync(join(import.meta.dirname, "init.sh")) }]);
  mkdirSync(join(dir, "sockets"), { recursive: true });
  chmodSync(join(dir, "sockets"), 0o777);
  writeFileSync(join(dir, "kernel"), readFileSync(kernelPath));
  // The kernel unpacks one archive after the other, each from a multiple of four bytes.
  writeFileSync(join(dir, "initrd"), Buffer.concat([base, Buffer.alloc(-base.length & 3), init]));
  const wrapper = `#!/bin/sh
for word; do [ "$last" = -uuid ] && id=$word; last=$word; done
[ -z "$id" ] || set -- "$@" -kernel ${dir}/kernel -initrd ${dir}/initrd -append '${guestCmdline("tester")}' \\
  -chardev socket,id=tester,path=${dir}/sockets/$id.$(hostname).$$,server=on,wait=off -device isa-serial,chardev=tester,index=1
exec /run${QEMU} "$@"
`;
  writeFileSync(join(dir, "qemu"), wrapper, { mode: 0o755 });
  // QEMU looks for its firmware and modules next to its own directory.
  return `[ -d /run/usr ] || { mkdir /run/usr; mount --bind /usr /run/usr; mount --bind ${dir}/qemu ${QEMU}; }`;
}

/** One QEMU. */
interface Connection {
  vmId: string;
  bootId: string;
  reads: number;
  socket: Socket;
  answers: Map<string, (words: string[]) => void>;
}

export class LabGuests {
  readonly #dir: string;
  readonly #judge: Judge;
  readonly #random: Random;
  readonly #catchUp: () => void;
  /** By the name of the socket. */
  readonly #connections = new Map<string, Connection>();
  /** For each VM, the QEMUs in which it has run, the latest last. */
  readonly #history = new Map<string, Connection[]>();
  /** The boots that have been asked to end. A real guest answers for some seconds after its restart task is done. */
  readonly #endingBootIds = new Set<string>();
  #requests = 0;
  /** How many writes the guests have acknowledged. */
  writes = 0;

  /** @param catchUp applies all commands that have been committed */
  constructor(dir: string, judge: Judge, random: Random, catchUp: () => void) {
    this.#dir = join(dir, "sockets");
    this.#judge = judge;
    this.#random = random;
    this.#catchUp = catchUp;
    judge.watch(({ command }) => () => {
      if (command.type === "vm.desire" && command.action.endsWith("restart")) this.#expectReboot(command.vmId);
    });
  }

  list(): Guest[] {
    return [...this.#connections.values()].map(({ vmId, bootId, reads }) => ({
      vmId,
      bootId: this.#endingBootIds.has(bootId) ? "" : bootId,
      reads,
      isRunning: reads > 0,
    }));
  }

  #expectReboot(vmId: string): void {
    for (const { bootId } of [...this.#connections.values()].filter((connection) => connection.vmId === vmId)) {
      this.#endingBootIds.add(bootId);
      // The request may fail.
      setTimeout(() => this.#endingBootIds.delete(bootId), MAX_REBOOT_MS).unref();
    }
  }

  connectNew(): void {
    for (const name of readdirSync(this.#dir)) {
      if (this.#connections.has(name)) continue;
      const connection: Connection = {
        vmId: name.split(".")[0]!,
        bootId: "",
        reads: 0,
        socket: connect(join(this.#dir, name)),
        answers: new Map(),
      };
      this.#connections.set(name, connection);
      const lines = createInterface(connection.socket);
      // Every error ends with `close`.
      for (const source of [connection.socket, lines]) source.on("error", () => {});
      connection.socket.on("close", () => {
        rmSync(join(this.#dir, name), { force: true });
        this.#connections.delete(name);
      });
      lines.on("line", (line) => {
        const [id = "", ...words] = line.trim().split(" ");
        // Until the guest has set up its port, it echoes each request.
        if (words.pop() === "end" && isUuid(words[0] ?? "")) connection.answers.get(id)?.(words);
      });
      void this.#keepUsing(connection);
    }
  }

  async #keepUsing(connection: Connection): Promise<void> {
    while (!connection.socket.destroyed) {
      await this.#useDisks(connection);
      if (connection.bootId !== "") await sleep(this.#random.below(MAX_PAUSE_MS));
    }
  }

  async #useDisks(connection: Connection): Promise<void> {
    const { view, model } = this.#judge;
    const { vmId } = connection;
    const volumes = this.#listUsableVolumes(vmId);
    /** Whether the guest's disks are still the volumes that they were. */
    const isCurrent = (): boolean => [...volumes].join() === [...this.#listUsableVolumes(vmId)].join();
    const generation = view.vms.get(vmId)?.generation;
    for (const disk of (await this.#ask(connection, "read")) ?? []) {
      const [target = "", words = ""] = disk.split("=");
      const volumeId = volumes.get(target);
      if (!isCurrent() || view.vms.get(vmId)?.generation !== generation) return;
      if (volumeId === undefined) continue;
      const blocks = new Map(words.split(",").entries());
      model.check(volumeId, toContent(blocks), `disk ${target} of VM ${view.vms.get(vmId)?.definition.name}`);
      const sizeBytes = view.volumes.get(volumeId)?.sizeBytes ?? 1;
      const block = this.#random.below(Math.min(BLOCKS.written, Math.ceil(sizeBytes / BLOCKS.bytes)));
      const word = `w${this.#requests}`;
      const content = toContent(blocks.set(block, word));
      model.beginWrite(volumeId, content);
      const [outcome] = (await this.#ask(connection, `write ${target} ${block} ${word}`)) ?? [];
      if (outcome !== "written" || !isCurrent() || view.vms.get(vmId)?.generation !== generation) return;
      model.recordWrite(volumeId, content);
      this.writes++;
    }
  }

  /** None while disks are being plugged in or out, because the definition and the guest then disagree. */
  #listUsableVolumes(vmId: string): Map<string, string> {
    this.#catchUp();
    const { view } = this.#judge;
    const isChanging = [...(view.tasksByObject.get(vmId) ?? [])].some((id) => view.tasks.get(id)?.action === "reconfigure");
    return isChanging || view.vms.get(vmId)?.restoreTest !== undefined ? new Map() : listGuestVolumes(view, vmId);
  }

  /** Undefined if the guest does not answer in time, because it is booting, paused or gone. It may still do what it was asked. */
  async #ask(connection: Connection, request: string): Promise<string[] | undefined> {
    const id = `${++this.#requests}`;
    const { promise, resolve } = Promise.withResolvers<string[] | void>();
    connection.answers.set(id, resolve);
    connection.socket.write(`\n${id} ${request} end\n`);
    const [bootId, ...words] = (await Promise.race([promise, sleep(TIMEOUT_MS[connection.bootId === "" ? "booting" : "running"])])) ?? [];
    connection.answers.delete(id);
    if (bootId === undefined) return undefined;
    connection.bootId = bootId;
    if (request === "read") connection.reads++;
    this.#checkSuccession(connection);
    return words;
  }

  /** Once a VM has run in a new QEMU, it never runs in an earlier one again. */
  #checkSuccession(connection: Connection): void {
    const earlier = this.#history.get(connection.vmId) ?? [];
    if (earlier.at(-1) === connection) return;
    if (earlier.includes(connection)) this.#judge.fail(`twice: VM ${connection.vmId} is running in two QEMUs`);
    this.#history.set(connection.vmId, [...earlier, connection]);
  }
}
