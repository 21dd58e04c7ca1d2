/** What the web UI shows of changes that only a real cluster has: a guest that releases a disk, a failover under a policy, and a store on S3. */
// @area web
import { once } from "node:events";
import { copyFile } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream";
import t from "tap";
import { ensureGuest, GUEST_MEMORY_MIB, guestCmdline } from "../../scripts/guest.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { seaweedfsMissing, startSeaweedfs } from "../support/real/seaweedfs.ts";
import { fillForm, navigate, newTab, startBrowser, submitForm } from "../support/web/browser.ts";

t.setTimeout(1_200_000);
const guest = await ensureGuest(() => {});
// Nothing can be downloaded after this.
await import("../support/real/private-network.ts");

const cluster = await clusterForTest(t, "changes");
await cluster.sampler.stop();
const n1 = cluster.node("n1");
const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { input, timeoutMs: 3 * SOON_MS });
const origin = `https://${n1.ip}:7712`;
const { page } = await newTab(await startBrowser(t), origin);
await page.goto(origin + new URL((await roost("ui --print")).trim()).pathname);

const press = (name: string | RegExp): Promise<void> => page.getByRole("button", { name }).first().click();
const sees = (text: string | RegExp, part = "main"): Promise<void> => page.locator(part, { hasText: text }).first().waitFor();

t.afterEach(async (test) => {
  if (!test.passing()) t.comment(await page.innerText("body"));
});

await t.test("a disk leaves the page once the running guest has released it", async (t) => {
  await copyFile(guest.kernelPath, join(cluster.lab.sharedDir, "vmlinuz"));
  await copyFile(guest.initrdPath, join(cluster.lab.sharedDir, "initrd"));
  const boot = `{kernel: shared/vmlinuz, initrd: shared/initrd, cmdline: "${guestCmdline("linux")} every=900"}`;
  const disks = "[{pool: shared, size: 8MiB}, {pool: shared, size: 8MiB}]";
  await roost(
    "vm create -f - --node n2 --wait",
    `name: linux\ncpus: 1\nmemory: ${GUEST_MEMORY_MIB}MiB\nnics: []\ndisks: ${disks}\nboot: ${boot}`,
  );
  const n2 = cluster.node("n2");
  await waitFor("the guest", async () => (await n2.serialLog("linux")).includes("ROOST-GUEST mark"), 3 * SOON_MS);
  const { id } = await cluster.vm("linux");
  const { pid } = cluster.qemu(id);
  t.match(await n2.must(`virsh domblklist ${id}`), /vda[^]*vdb/);
  await navigate(page, "/vms/linux?tab=hardware");
  await press(/^(Remove|Detach).*vdb/);
  await page.waitForSelector("dialog [role=status]:has-text('vdb')");
  t.notMatch(await page.innerText("dialog [role=status]"), /restart/);
  await submitForm(page);
  await page.locator("main tr", { hasText: "vdb" }).waitFor({ state: "detached" });
  await cluster.until("without vdb", ["linux"], ({ definition }) => definition!.disks.length === 1);
  t.notMatch(await n2.must(`virsh domblklist ${id}`), "vdb");
  t.equal(cluster.qemu(id).pid, pid, "the guest has not restarted");
  await roost("vm delete linux --yes --wait");
});

await t.test("a store on S3 is created, used and lost", { skip: seaweedfsMissing }, async (t) => {
  const server = await startSeaweedfs();
  t.teardown(() => server.stop());
  const { endpoint, bucket, accessKeyId, secretAccessKey } = server.location;
  // The server listens on loopback, which the nodes cannot reach.
  const { port } = new URL(endpoint);
  const address = n1.ip.replace(/\d+$/, "254");
  const relay = createServer((socket) => pipeline(socket, connect(Number(port), "127.0.0.1"), socket, () => {}));
  await once(relay.listen(Number(port), address), "listening");
  t.teardown(() => void relay.close());
  await cluster.createGuests(["files"]);

  await navigate(page, "/backup-stores");
  await press("Create backup store");
  const s3 = `http://${address}:${port}/${bucket}/office`;
  await fillForm(page, { name: "cloud", "ask-type": "S3 bucket", s3, accessKeyId, secretAccessKey: "wrong" });
  await page.click("dialog button.main");
  await sees(/signature|key|denied/i, "dialog [role=alert]");
  await submitForm(page, { secretAccessKey });
  await sees(s3);
  t.notMatch(await page.content(), secretAccessKey);

  await navigate(page, "/vms/files?tab=recovery");
  await press("Create backup");
  await submitForm(page);
  await sees(/Backed up .*files/, ".task-panel");
  t.match(await cluster.json(["backup", "list"]), [{ vm: "files", store: "cloud" }]);

  await server.stop();
  await press("Create backup");
  await submitForm(page);
  await page.locator(".task-panel [role=alert]", { hasText: "files" }).waitFor({ timeout: 5 * SOON_MS });
  t.equal((await cluster.json<unknown[]>(["backup", "list"])).length, 1);
});

await t.test("a policy that holds a VM back after a failover is named, and a violated one is on the overview", async (t) => {
  await roost("policy create apart --rule must --selector app=web --place different-nodes");
  const vms = await cluster.createGuests(["web1", "web2", "web3"], "labels: {app: web}\n");
  const { name } = vms.find(({ node }) => node === "n3")!;
  await navigate(page, "/failovers");
  await cluster.node("n3").kill("all");
  await sees(/1 VM did not fail over[^]*policy apart/);
  await page.click(`main td a:text-is('${name}')`);
  await press("Disable policy apart");
  await submitForm(page);
  await cluster.until("running", [name], ({ state }) => state === "running");

  await roost("policy enable apart");
  await navigate(page, "/");
  await sees(/apart[^]*does not allow/);
  await navigate(page, "/policies");
  t.notMatch(await page.innerText("main tr:has-text('apart')"), /healthy/);
  t.match((await cluster.roost(["doctor"])).stdout, /apart[^]*does not allow/);
});
