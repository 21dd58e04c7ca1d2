/**
 * Requests per second through a load balancer, beside a hand-configured HAProxy in a guest of the same host and network. Needs root.
 * `--quick` runs one short round.
 */
// @smoke --quick
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { LoadBalancerService } from "../../src/agent/edge/load-balancer.ts";
import { startEdge } from "../network/edge.ts";
import { WEB } from "../network/load-balancer.ts";
import { INNER, Site } from "../network/site.ts";
import { createNetwork } from "../support/cluster/commands.ts";

const [ROUNDS, SECONDS] = process.argv.includes("--quick") ? [1, 1] : [7, 3];
const TIMEOUTS = "  timeout connect 5s\n  timeout client 50s\n  timeout server 50s\n";

const ends: (() => unknown)[] = [];
const t = { teardown: (end: () => unknown) => void ends.push(end) };

async function startHaproxy(site: Site, guest: string, port: number, config: string): Promise<void> {
  const path = join(site.folder, `${guest}-${port}.cfg`);
  await writeFile(path, `listen main\n  bind :${port}\n${TIMEOUTS}${config}`);
  const child = site.hosts.start(guest, ["haproxy", "-db", "-f", path]);
  ends.push(() => child.kill("SIGKILL"));
  await site.hosts.waitForPorts(guest, [port]);
}

function formatMedian(values: readonly number[], digits: number): string {
  const sorted = values.toSorted((a, b) => a - b).map((value) => value.toFixed(digits));
  return `${sorted[sorted.length >> 1]} (${sorted[0]} to ${sorted.at(-1)})`;
}

try {
  const site = await Site.make(t, { isPlain: true });
  site.log.ok(createNetwork(INNER));
  const addGuest = async (name: string): Promise<string> => {
    const ip = await site.guest(name, 1, { network: "inner" });
    await site.hosts.ip(name, `link set eth0 mtu ${INNER.mtu}`);
    return ip;
  };
  await addGuest("client");
  let servers = "";
  for (const name of WEB.vms) {
    servers += `  server ${name} ${await addGuest(name)}:8080 check\n`;
    // HAProxy is also the web server, because Node would be the bottleneck.
    await startHaproxy(site, name, 8_080, "  mode http\n  http-request return status 200 content-type text/plain string hello\n");
  }
  const byHand = await addGuest("proxy");
  for (const protocol of ["http", "tcp"] as const) {
    const options = protocol === "http" ? "  option forwardfor\n" : "";
    const port = protocol === "http" ? 80 : 81;
    await startHaproxy(site, "proxy", port, `  mode ${protocol}\n  balance roundrobin\n${options}${servers}`);
    const id = `lb-${protocol}`;
    const spec = { ...WEB, id, name: id, protocol };
    site.log.ok({ type: "resource.create", kind: "load-balancer", spec });
    await startEdge(t, site, { id, host: 1 }, (context) => new LoadBalancerService(context));
    const measure = async (ip: string): Promise<number> => {
      const output = await site.sh("client", `wrk -t1 -c32 -d${SECONDS}s http://${ip}/`);
      if (/Non-2xx|Socket errors/.test(output)) throw new Error(output);
      return Number(/Requests\/sec:\s*([\d.]+)/.exec(output)?.[1]);
    };
    const hand: number[] = [];
    const ours: number[] = [];
    for (let i = 0; i < ROUNDS; i++) {
      hand.push(await measure(`${byHand}:${port}`));
      ours.push(await measure(site.log.state.edges.get(id)!.ports[0]!.ip));
    }
    const ratios = ours.map((rate, i) => rate / hand[i]!);
    process.stdout.write(`${protocol}: requests/s by hand ${formatMedian(hand, 0)}, roost ${formatMedian(ours, 0)}\n`);
    process.stdout.write(`${protocol}: roost / by hand ${formatMedian(ratios, 2)}; the target is at least 0.9\n`);
  }
} finally {
  for (const end of ends.toReversed()) await end();
}
