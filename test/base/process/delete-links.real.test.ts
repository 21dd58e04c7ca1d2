import t from "tap";
import { deleteLinksIn } from "../../../src/base/process/delete-links.ts";
import { NetnsHosts } from "../../support/real/lan-hosts.ts";

t.test("exactly the named interfaces are deleted, and a missing one is no error", async (t) => {
  const hosts = await NetnsHosts.create(1);
  t.teardown(() => hosts.remove());
  for (const name of ["a", "b", "ab"]) await hosts.ip("h1", `link add name ${name} type veth peer name ${name}-peer`);
  const enter = hosts.enterNetwork("h1");
  await deleteLinksIn(enter, ["a", "missing", "b"]);
  await deleteLinksIn(enter, ["a"]);
  const names = (await hosts.output("h1", ["ip", "-brief", "link"])).match(/^[\w-]+/gm);
  t.strictSame(names?.toSorted(), ["ab", "ab-peer", "eth0", "lo"]);
  await t.rejects(deleteLinksIn(enter, ["lo"]), /failed to delete/);
  await t.rejects(deleteLinksIn(["false"], ["a"]), /failed to delete/, "no output proves nothing");
});
