/** Other programs change the host's rules: roost notices it at once, and says what a closed firewall needs. */
import t from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { nicPortName } from "../../src/model/network/network.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { INNER, Site } from "./site.ts";
import { createFirewall, createNetwork } from "../support/cluster/commands.ts";

t.test("the firewall of a host", { skip: await labSkipReason() }, async (t) => {
  const site = await Site.make(t);
  site.log.ok(createNetwork(INNER));
  await site.guest("web", 1, { network: "inner" });

  for (const [name, close] of [
    ["iptables", "iptables -w -P INPUT DROP"],
    ["the nftables table inet own", "nft 'add table inet own; add chain inet own in { type filter hook input priority 0; policy drop; }'"],
  ] as const) {
    await site.sh("h1", close);
    t.equal(await site.dhcp("web", 1), "");
    const [problem = ""] = await site.apply();
    t.match(problem, `h1 inner: ${name}`);
    await site.sh("h1", problem.split("to fix this, run: ")[1] ?? "");
    t.same(await site.apply(), []);
    t.match(await site.dhcp("web"), "10.200.0.1", `what roost has said opens ${name}`);
  }

  const listRules = (): Promise<string> => site.sh("h1", "nft --stateless --terse list ruleset | sort");
  // The rules of iptables would read differently after a reload.
  await site.sh("h1", "nft delete table ip filter");
  site.log.ok(createFirewall({ name: "all", vms: ["*"], allow: [] }));
  await site.apply();
  const saved = `${site.folder}/saved.nft`;
  await site.sh("h1", `(echo flush ruleset; nft list ruleset) | sed '/^table .* roost_guard/,/^}/d' > ${saved}`);
  await site.guest("db", 1, { network: "inner" });
  const current = await listRules();
  t.equal(await site.sh("h1", `nft -f ${saved}`), "");
  t.not(await listRules(), current);
  t.same(await site.apply(), []);
  t.equal(await listRules(), current, "old rules from a saved ruleset are replaced");
  t.equal(await site.sh("h1", "nft delete table inet roost_limits"), "");
  await site.apply();
  t.equal(await listRules(), current, "any table that is missing comes back");
  const listHandles = (): Promise<string> => site.sh("h1", "nft --handle list ruleset | grep -o 'handle.*'");
  const handles = await listHandles();
  await site.apply();
  t.equal(await listHandles(), handles, "current rules are not reloaded");

  const ending = new AbortController();
  const changes = new Set<string>();
  const watching = site.fabrics[0]?.watch((what) => changes.add(what), ending.signal);
  // Again and again, because nothing tells when the watch has begun.
  const flush = async (): Promise<boolean> => {
    await site.apply();
    await site.sh("h1", "nft flush ruleset");
    return changes.has("rules");
  };
  await t.resolves(waitFor("a sign of the change", flush, 30_000, { everyMs: 300 }), "a flush is noticed");

  await site.apply();
  for (const damage of ["down", "nomaster"]) {
    changes.clear();
    await site.sh("h1", `ip link set dev ${nicPortName(site.log.vm("web").definition.nics[0]!)} ${damage}`);
    await waitFor("a sign of the change", async () => changes.has("links"), 30_000);
    await site.apply();
    t.match(await site.dhcp("web"), "10.200.0.1", `a guest's port is repaired after \`ip link set ${damage}\``);
  }
  ending.abort();
  await watching;
});
