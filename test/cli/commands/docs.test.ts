/** `roost docs`. */
import t from "tap";
import { cliHost } from "../../support/api/cli.ts";

t.test("pages and topics are listed and printed, and an unknown name is searched for", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  t.equal(
    (await host.run(["docs"])).out,
    "PAGE       TITLE\nnetworks   How to set up networks\nha         How to set up HA\n  fencing    Configure fencing\n",
  );
  t.equal((await host.run(["docs", "fencing"])).out, "## Configure fencing\n\n### Test it\n");
  t.equal((await host.run(["docs", "ha"])).out, "# How to set up HA\n\n## Configure fencing\n\n### Test it\n\n## Pause HA\n");
  t.equal((await host.run(["docs", "networks"])).out, "# How to set up networks\n\nAbout NAT.\n");
  t.match(await host.run(["docs", "nat"]), { code: 3, err: "these pages mention it: networks" });
});
