import { gunzipSync } from "node:zlib";
import t from "tap";
import { openToSend } from "../../../src/daemon/upgrade/program-file.ts";
import { cliHost } from "../../support/api/cli.ts";
import { transcript } from "../../support/api/golden.ts";

t.test("--timeout also applies to the commands that have a longer default", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  host.cluster.store.read = () => new Promise(() => {});
  for (const command of ["doctor", "ha show", "protection"])
    t.match(await transcript(host, [`${command} --timeout 200ms`]), /timed out after 200 ?ms/, command);
  const image = `${t.testdir({ "disk.raw": "data" })}/disk.raw`;
  const { err } = await host.run(["image", "import", "debian", image, "--timeout", "200ms"], {}, { openToSend });
  t.match(err, /timed out after 200 ?ms/, "an upload");
  await host.run(["support-bundle", "--out", "bundle.tar.gz", "--timeout", "200ms"]);
  t.match(gunzipSync(Buffer.from(host.files.get("bundle.tar.gz")!, "latin1")).toString(), /timed out after 200 ?ms/, "a support bundle");
});
