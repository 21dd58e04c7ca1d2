/** The cloud driver for plugins, with the example that plugin authors copy. */
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { callCloudPlugin } from "../../src/agent/node/plugins.ts";
import { locateOwnFiles } from "../../src/base/process/own-files.ts";
import type { CloudContext } from "../../src/cloud/driver.ts";
import { createPluginDriver } from "../../src/cloud/plugin.ts";
import type { CloudSpec } from "../../src/model/cloud/cloud.ts";
import { cloudContract, newInstanceSpec } from "../contract/cloud.ts";
import { IDLE_CONTEXT } from "../support/fakes/cloud-context.ts";

t.setTimeout(300_000);
const dir = mkdtempSync(join(tmpdir(), "roost-cloud-plugin-"));
t.teardown(() => rmSync(dir, { recursive: true }));
const program = join(dir, "directory-cloud.py");
copyFileSync(join(import.meta.dirname, "../../examples/plugins/directory-cloud.py"), program);
process.env["ROOST_ETC"] = dir;
const endpoint = locateOwnFiles(program).state;
mkdirSync(join(endpoint, "images"), { recursive: true });
writeFileSync(join(endpoint, "images/base"), "");
writeFileSync(join(endpoint, "secret"), "hunter2\n", { mode: 0o600 });

const cloud = { name: "demo", driver: "plugin", plugin: "directory-cloud.py", endpoint, secret: "hunter2" } as CloudSpec;
const callPlugin: CloudContext["callPlugin"] = (...call) => callCloudPlugin([program], ...call);
const open = (changes: Partial<CloudContext>) => createPluginDriver({ ...IDLE_CONTEXT, cloud, clusterId: "c", callPlugin, ...changes });

cloudContract(t, {
  open: async ({ clusterId, secret = cloud.secret }) => open({ clusterId, cloud: { ...cloud, secret } }),
  spec: { image: "base" },
});

t.test("a cloud cannot name a program that the node has not enabled", async (t) => {
  for (const plugin of ["/bin/sh", program, ""])
    await t.rejects(open({ cloud: { ...cloud, plugin } }).check(), { message: /has no plugin named/ });
});

t.test("an admin cannot point a plugin at other files of the host", { skip: process.getuid?.() !== 0 }, async (t) => {
  writeFileSync(join(dir, "secret"), "hunter2\n");
  await t.rejects(open({ cloud: { ...cloud, endpoint: dir } }).check());
  t.same(readdirSync(dir).toSorted(), ["directory-cloud.py", "programs", "secret"]);
});

t.test("an invalid response means that the outcome is unknown", async (t) => {
  const spec = newInstanceSpec();
  const valid = { id: "i-1", vmId: spec.vmId, generation: 1, state: "running" };
  for (const change of [{ state: "fine" }, { vmId: "other" }, { id: "\u001b[2J" }, { tunnelEndpoint: "1.2.3.4:5\nPostUp=x" }])
    await t.rejects(open({ callPlugin: async () => ({ ...valid, ...change }) }).launch(spec), { message: /sent an invalid response/ });
});
