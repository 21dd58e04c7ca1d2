/** A real agent with the simulated driver, and a service whose workers follow a queue. This process plays all guests. Needs root. */
import "./private-network.ts";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { run } from "../../../scripts/lab/run.ts";
import { type Host, Hosts } from "./loopback-hosts.ts";

const SUBNET = "10.77.0.0/24";
const FILE = `name: grid
roles:
  head:
    vm: {cpus: 1, memory: 16MiB, nics: [{network: grid}]}
    ready: {port: 9000, path: /ready}
  worker:
    vm: {cpus: 1, memory: 16MiB, nics: [{network: grid}]}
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
    // It routes a subnet to the loopback interface.
    if (process.env["TEST_IN_OWN_NETWORK"] === undefined) throw new Error("cannot create a network namespace");
    const grid = new QueueService();
    const server = createServer(({ url = "" }, response) => response.writeHead(grid.failing.has(url) ? 503 : 200).end(String(grid.jobs)));
    t.teardown(() => void server.close());
    await once(server.listen(9_000), "listening");
    const hosts = await Hosts.create();
    t.teardown(() => hosts.close());
    const host = (grid.host = (await hosts.form(1))[0]!);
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
