import t from "tap";
import { findBlockingFirewalls } from "../../src/network/host-firewalls.ts";

t.test("the suggested commands open the node's own ports and those of the cluster storage", async (t) => {
  for (const [table, chain, expected] of [
    ["inet firewalld", "input", "--add-port=9000-9007/tcp --add-port=3300/tcp --add-port=6800-7099/tcp"],
    ["ip filter", "ufw-user-input", "ufw allow 9000:9007,3300,6800:7099/tcp"],
    ["ip filter", "INPUT", "-p tcp -m multiport --dports 9000:9007,3300,6800:7099"],
    ["inet filter", "input", "tcp dport { 9000-9007, 3300, 6800-7099 }"],
  ] as const) {
    const listed = `table ${table} {\n\tchain ${chain} {\n\t\ttype filter hook input priority filter; policy drop;\n\t}\n}\n`;
    t.match(await findBlockingFirewalls(() => Promise.resolve(listed), 9_000), [{ do: expected }]);
  }
});
