/** A real agent with real networks and a plugin that runs no guests, and a service whose workers follow a queue. This process plays all guests. Needs root. */
import "./private-network.ts";
import { once } from "node:events";
import { readlinkSync } from "node:fs";
import { readdir, readFile, readlink, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { run } from "../../../scripts/lab/run.ts";
import { RUN_DIR } from "../../../src/network/cleanup.ts";
import { createFakePlugin } from "../fakes/plugin.ts";
import { type Host, Hosts } from "./loopback-hosts.ts";

export const HAS_OWN_NETWORK = readlinkSync("/proc/self/ns/net") !== readlinkSync(`/proc/${process.ppid}/ns/net`);

const SUBNET = "10.77.0.0/24";
const FILE = `name: grid
roles:
  head:
    vm: {hypervisor: fake, cpus: 1, memory: 16MiB, nics: [{network: grid}]}
    ready: {port: 9000, path: /ready}
  worker:
    vm: {hypervisor: fake, cpus: 1, memory: 16MiB, nics: [{network: grid}]}
    min: 0
    max: 20
    after: [head]
    ready: {port: 9000}
    drain: {port: 9000, path: /drain}
    autoscale: {metric: {role: head, port: 9000, path: /jobs, target: 2}, window: 10s}
`;

export class QueueService {
  host!: Host;
  jobs = 0;
  /** The paths that return status 503. */
  readonly failing = new Set<string>();

  /** Applies the service, without waiting for it. */
  static async start(t: { teardown(end: () => unknown): void }): Promise<QueueService> {
    // It changes routes, and kills everything in its namespace.
    if (!HAS_OWN_NETWORK) throw new Error("cannot create a network namespace");
    const grid = new QueueService();
    const server = createServer(({ url = "" }, response) => response.writeHead(grid.failing.has(url) ? 503 : 200).end(String(grid.jobs)));
    t.teardown(() => void server.close());
    await once(server.listen(9_000), "listening");
    const hosts = await Hosts.create();
    const host = (grid.host = await hosts.add("n1"));
    t.teardown(async () => {
      const identity = await readFile(`${host.data}/identity.json`, "utf8").catch(() => null);
      await host.kill();
      await killOthersInNamespace();
      await hosts.close();
      if (identity !== null)
        await rm(`${RUN_DIR}/${(JSON.parse(identity) as { nodeId: string }).nodeId}`, { recursive: true, force: true });
    });
    // A node with the simulated driver or a loopback address cannot reach its guests.
    await run(["ip", "address", "add", "10.99.0.1/32", "dev", "lo"]);
    const { program } = await createFakePlugin(`${hosts.root}/plugin`);
    await host.up("--listen", "10.99.0.1:7710", "--driver", "script", "--driver-program", program);
    await host.must("network", "create", "grid", "--subnet", SUBNET);
    await host.until("bridged", async () => (await run(["ip", "route"])).includes(SUBNET));
    await run(["ip", "route", "add", "local", SUBNET, "dev", "lo"]);
    await writeFile(`${hosts.root}/grid.yaml`, FILE);
    grid.failing.add("/ready");
    await host.must("service", "apply", "-f", `${hosts.root}/grid.yaml`);
    return grid;
  }

  async waitForExplanation(pattern: RegExp): Promise<string> {
    let text = "";
    await this.host.until(String(pattern), async () => {
      text = await this.host.must("explain", "grid");
      if (!pattern.test(text)) throw new Error(text);
      return true;
    });
    return text;
  }
}

/** The keeper, the plugin and dnsmasq outlive the agent. */
async function killOthersInNamespace(): Promise<void> {
  const own = await readlink("/proc/self/ns/net");
  for (const pid of (await readdir("/proc")).map(Number))
    if (pid > 0 && pid !== process.pid && (await readlink(`/proc/${pid}/ns/net`).catch(() => "")) === own) process.kill(pid, "SIGKILL");
}
