/** Opens a domain's serial port and display on this host, at the paths in its live XML. */
import { open, readdir, readFile } from "node:fs/promises";
import type { Duplex } from "node:stream";
import { ReadStream } from "node:tty";
import { constants } from "node:fs";
import { XMLParser } from "fast-xml-parser";
import { precondition, unavailable, nullIfGone } from "../../base/errors.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";

const parser = new XMLParser({
  ignoreAttributes: false,
  parseAttributeValue: false,
  isArray: (name) => name === "serial" || name === "graphics" || name === "listen",
});

interface Devices {
  serial?: { "@_type"?: string; source?: { "@_path"?: string } }[];
  graphics?: { "@_type"?: string; listen?: { "@_type"?: string; "@_socket"?: string }[] }[];
}

function parseDevices(xml: string): Devices {
  return (parser.parse(xml) as { domain?: { devices?: Devices } }).domain?.devices ?? {};
}

/** libvirt has the path from QEMU. A compromised one can lie, or close its terminal, whose number then goes to another VM. */
export async function openSerial(xml: string, qemuPid: number): Promise<Duplex> {
  const path = parseDevices(xml).serial?.find((line) => line["@_type"] === "pty")?.source?.["@_path"] ?? "";
  const [, index] = /^\/dev\/pts\/(\d+)$/.exec(path) ?? [];
  if (index === undefined) throw precondition("no-console", "the VM has no serial console");
  // The number cannot be reused while this is open.
  await using file = await open(path, constants.O_RDWR | constants.O_NOCTTY | constants.O_NONBLOCK);
  if (!(await ownsTerminal(qemuPid, index))) throw unavailable("console-failed", "the VM has closed its serial console");
  return new ReadStream(file.fd);
}

/** Only the master of a pseudo terminal has a `tty-index`. */
async function ownsTerminal(pid: number, index: string): Promise<boolean> {
  const dir = `/proc/${pid}/fdinfo`;
  for (const fd of (await nullIfGone(readdir(dir))) ?? [])
    if ((await nullIfGone(readFile(`${dir}/${fd}`, "latin1")))?.includes(`\ntty-index:\t${index}\n`) === true) return true;
  return false;
}

/** The screen's unix socket. */
export async function openScreen(xml: string): Promise<Duplex> {
  const screen = parseDevices(xml).graphics?.find((one) => one["@_type"] === "vnc");
  const path = screen?.listen?.find((one) => one["@_type"] === "socket")?.["@_socket"];
  if (path === undefined) {
    const hint = "use `roost vm console` if the VM boots a kernel directly; otherwise shut it down and start it again to add a display";
    throw precondition("no-console", "the VM has no graphical console", hint);
  }
  return await new Promise((resolve, reject) => {
    const socket = connectSocket(path);
    socket.once("connect", () => resolve(socket));
    socket.once("error", (error) =>
      reject(unavailable("console-failed", `cannot connect to the VM's graphical console: ${error.message}`)),
    );
  });
}
