/** Asks this host's kernel whether packets to an address go to a given NIC. */
import { createSocket } from "node:dgram";
import { setTimeout } from "node:timers/promises";
import { PRIVILEGES } from "../base/process/privileges.ts";
import { runProgram } from "../base/process/run.ts";

const IP_OPTIONS = { privileges: PRIVILEGES.networkTool, timeoutMs: 5_000, package: "iproute2" };
const MAX_ATTEMPTS = 5;
const RETRY_MS = 200;
/** The discard service (RFC 863). */
const DISCARD_PORT = 9;

/** Returns why packets to `ip` would not reach this NIC on this bridge, or null. */
export async function checkNeighbor(ip: string, { bridge, mac }: { bridge: string; mac: string }): Promise<string | null> {
  const route = await queryFirst<{ type?: string; dev?: string; gateway?: string; via?: object }>(["route", "get", ip]);
  if (route?.type !== undefined) return `it is a ${route.type} address of the node`;
  if (route?.dev !== bridge || route.gateway !== undefined || route.via !== undefined)
    return `the node has no address in that subnet on ${bridge}`;
  for (let tries = 1; ; tries++) {
    const found = (await queryFirst<{ lladdr?: string }>(["neighbour", "show", "to", ip, "dev", bridge]))?.lladdr;
    if (found === mac) return null;
    if (tries === MAX_ATTEMPTS) return found === undefined ? "nothing responds at that address" : "another host is using it";
    await triggerArp(ip);
    await setTimeout(RETRY_MS);
  }
}

/** Returns the MAC address of the device that answers ARP requests for `ip` on this interface, if any. */
export async function probeNeighbor(ip: string, device: string): Promise<string | undefined> {
  // A cached entry may be that of a device that is gone. An agent without root rights cannot delete it.
  await runProgram("ip", ["neighbour", "flush", "to", ip, "dev", device], { ...IP_OPTIONS, okExitCodes: [0, 1, 2] });
  for (let tries = 0; tries < MAX_ATTEMPTS; tries++) {
    await triggerArp(ip);
    await setTimeout(RETRY_MS);
    const found = (await queryFirst<{ lladdr?: string }>(["neighbour", "show", "to", ip, "dev", device]))?.lladdr;
    if (found !== undefined) return found;
  }
  return undefined;
}

async function queryFirst<T>(words: readonly string[]): Promise<T | undefined> {
  // 2: there is no route.
  const { code, stdout } = await runProgram("ip", ["-json", ...words], { ...IP_OPTIONS, okExitCodes: [0, 2] });
  return code === 0 ? (JSON.parse(stdout) as T[])[0] : undefined;
}

/** The kernel sends an ARP request only when it has a packet for the address. */
async function triggerArp(ip: string): Promise<void> {
  const socket = createSocket("udp4");
  await new Promise((resolve) => socket.on("error", resolve).send("", DISCARD_PORT, ip, resolve));
  socket.close();
}
