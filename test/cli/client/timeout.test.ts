import t from "tap";
import { cliHost } from "../../support/api/cli.ts";
import { transcript } from "../../support/api/golden.ts";

t.test("--timeout also applies to the commands that have a longer default", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  host.cluster.store.read = () => new Promise(() => {});
  for (const command of ["doctor", "ha show", "protection"])
    t.match(await transcript(host, [`${command} --timeout 200ms`]), /timed out after 200 ?ms/, command);
});
