/** The health of the DHCP and DNS servers follows their processes. */
import t from "tap";
import { systemClock } from "../../src/base/clock.ts";
import { silentLogger } from "../../src/base/log.ts";
import { DhcpServers } from "../../src/network/dhcp-servers.ts";

const NETWORK = { id: "n", name: "lab", number: 1, subnet: "10.9.0.0/24", prefix: 24, mtu: 1_450, gateway: null, own: null, hosts: [] };

t.test("a server that exits is down", async (t) => {
  const exited = Promise.withResolvers<void>();
  const log = { ...silentLogger, warn: () => exited.resolve() };
  // `false` takes the place of dnsmasq.
  const servers = new DhcpServers(t.testdir(), { clock: systemClock, log, enter: ["false"] });
  t.equal(servers.check(), null, "a node without networks needs none");
  const health = exited.promise.then(() => servers.check());
  await servers.serve([NETWORK]);
  t.match(await health, { health: "down", detail: /network lab exited with code 1/ });
  await servers.serve([]);
});
