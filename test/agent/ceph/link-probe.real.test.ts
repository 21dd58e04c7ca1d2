/** The probe of a storage link, through a real bridge and firewall. */
import t from "tap";
import { LinkResponder, probeLink } from "../../../src/agent/ceph/link-probe.ts";
import { labSkipReason } from "../../support/real/lab.ts";
import { runOnSwitchedHosts } from "../../support/real/switched-hosts.ts";

const PEER = "10.0.0.2";
const WITH_RESPONDER = `ip netns exec peer "$2" "$3" respond | { read -r ready; "$2" "$3" probe; }`;
const DROP_ONE_SYN = `ip netns exec peer nft "add table ip cut; add chain ip cut in { type filter hook input priority 0; };
  add rule ip cut in tcp flags syn numgen inc mod 100 == 1 drop"\n`;

const [role] = process.argv.slice(2);
if (role === "probe") console.log(JSON.stringify(await probeLink(PEER)));
else if (role === "respond") {
  new LinkResponder().listen(PEER);
  // It ends once its reader has.
  setInterval(() => process.stdout.write("\n"), 100);
  process.stdout.on("error", () => process.exit());
} else
  await t.test("a probe tells a wrong MTU from packet loss", { skip: await labSkipReason() }, async (t) => {
    const probe = (mtu: number, script: string): unknown => JSON.parse(runOnSwitchedHosts(mtu, script, import.meta.filename));
    t.same(probe(1500, WITH_RESPONDER), { state: "drops-large-packets", hasLoss: false });
    t.same(probe(9000, DROP_ONE_SYN + WITH_RESPONDER), { state: "up", hasLoss: true });
    t.same(probe(9000, `"$2" "$3" probe`), { state: "up", hasLoss: false }, "an agent that is restarting is no broken link");
  });
