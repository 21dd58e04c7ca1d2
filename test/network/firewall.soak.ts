/** What `roost firewall test` says against real packets, under many random rule sets. */
import t from "tap";
import { seededRandom } from "../../src/base/random.ts";
import { FirewallSite } from "./firewall-site.ts";

const SEED = Number(process.env["ROOST_SEED"] ?? 2);

t.setTimeout(900_000);
t.test(`random firewalls, seed ${SEED}`, async (t) => {
  const lab = await FirewallSite.make(t);
  lab.addForward("tcp", 2_222, 22);
  lab.addForward("udp", 8_080, 80);
  await lab.compareRandomly(t, seededRandom(SEED), 60);
});
