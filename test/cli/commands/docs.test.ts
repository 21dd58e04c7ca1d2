/** `roost docs`. */
import t from "tap";
import { cliHost } from "../../support/api/cli.ts";

t.test("pages are listed and printed, and an unknown name is searched for", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  t.equal((await host.run(["docs"])).out, "PAGE      TITLE\nnetworks  How to set up networks\n");
  t.equal((await host.run(["docs", "networks"])).out, "# How to set up networks\n\nAbout NAT.\n");
  t.match(await host.run(["docs", "nat"]), { code: 3, err: "these pages mention it: networks" });
});
