/** OpenNebula's templates, commands and XML-RPC, with a real agent and real guests. */
import { copyFile, mkdir, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import t from "tap";
import { ensureGuest } from "../../scripts/guest.ts";
import { cpioArchive } from "../../scripts/guest/cpio.ts";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { type LabNode, waitFor } from "../../scripts/lab/lab.ts";
import { webAddress } from "../../src/daemon/parts/web.ts";
import { findExample } from "../compat/opennebula/examples.ts";
import { type Cluster, clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

/** The template sets no console, so this writes to the serial port itself. It marks its disk when the power button is pressed. */
const PROBE = `#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
for pass in 1 2; do for module in $(cat /lib/modules/order); do insmod /lib/modules/$module 2>/dev/null; done; done
swapon /dev/vdb; ip link set eth0 up
mkdir -p /etc/acpi/PWRF; handler=/etc/acpi/PWRF/00000080
{ echo '#!/bin/sh'; echo 'printf down | /bin/dd of=/dev/vda conv=fsync; /bin/poweroff -f'; } > $handler
chmod +x $handler; acpid -l /dev/null
echo "PROBE $(cat /proc/cmdline) $(head -c 4 /dev/vda) swap=$(grep -c vdb /proc/swaps) $(cat /sys/class/net/eth0/address) END" > /dev/ttyS0
sleep 9999
`;

const CLIENT = `import json, ssl, sys, xmlrpc.client
url, ca, method, params = sys.argv[1:]
one = xmlrpc.client.ServerProxy(url, context=ssl.create_default_context(cafile=ca)).one
ok, value, _ = getattr(one, method)(*json.loads(params))
print(value) if ok else sys.exit(value)`;

/** Creates an admin, and returns a function that calls the first node as that user with Python's XML-RPC client. */
async function createXmlRpcClient(cluster: Cluster): Promise<(method: string, ...params: unknown[]) => Promise<string>> {
  await cluster.must(["user", "create", "admin", "--role", "admin"]);
  const session = `admin:${(await cluster.must(["user", "token", "create", "one", "--user", "admin"])).trim()}`;
  const [first] = await cluster.json<{ apiAddress: string }[]>(["node", "list"]);
  const [origin, ca] = [`https://${webAddress(first!.apiAddress)}`, join(cluster.lab.base, "web-ca.pem")];
  await mustRun(cluster.node(1), ["curl", "-k", "--noproxy", "*", "-o", ca, `${origin}/ca.pem`]);
  return (method, ...params) =>
    mustRun(cluster.node(1), ["/usr/bin/python3", "-c", CLIENT, `${origin}/RPC2`, ca, method, JSON.stringify([session, ...params])]);
}

async function mustRun(node: LabNode, words: string[]): Promise<string> {
  const { code, stdout, stderr } = await node.exec(words, { timeoutMs: 3 * SOON_MS });
  if (code !== 0) throw new Error(`${words.join(" ")}: ${stderr}`);
  return stdout;
}

t.setTimeout(900_000);
t.test("the example files", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "opennebula", 1);
  await cluster.sampler.stop();
  const node = cluster.node(1);
  const inBase = (file: string): string => join(cluster.lab.base, file);
  const must = (words: string[]): Promise<string> => mustRun(node, words);
  const roost = (line: string): Promise<string> => must([...roostCommand(), ...line.split(" ")]);
  for (const bridge of ["br0", "br1"]) await must(["ip", "link", "add", bridge, "up", "type", "bridge"]);

  const pool = join(node.place.dataDir, "disks");
  const guest = await ensureGuest(() => {});
  await copyFile(guest.kernelPath, inBase("vmlinuz"));
  const init = gzipSync(cpioArchive([{ path: "init", kind: "file", content: PROBE }]));
  await writeFile(inBase("initrd.img"), Buffer.concat([await readFile(guest.initrdPath), init]));
  await mkdir(inBase("images/base"), { recursive: true });
  await writeFile(inBase("images/base/disk.img"), Buffer.concat([Buffer.from("base")], 2 ** 20));
  await must(["cp", "-r", ...["vmlinuz", "initrd.img", "images"].map(inBase), pool]);

  await roost(`onevnet create ${findExample("lab-lan.net")}`);
  await roost(`onevnet create ${findExample("outside.net")}`);
  t.equal(await roost(`onevm create ${findExample("build-1.one")} --wait`), "ID: 1\n");
  const log = async (): Promise<string> => await node.serialLog("build-1").catch(() => "");
  const report = await waitFor("the guest's report", async () => /PROBE.*END/.exec(await log())?.[0], 4 * SOON_MS);
  t.match(report, `root=/dev/vda base swap=1 ${(await cluster.vm("build-1")).addresses[0]?.mac} END`);

  await t.test("XML-RPC is off by default", async (t) => {
    const call = await createXmlRpcClient(cluster);
    const list = (): Promise<string> => call("vmpool.info", -2, -1, -1, -1);
    await t.rejects(list(), /404/);
    await roost("settings set opennebula.xmlrpc on");
    t.match(await list(), "<NAME>build-1</NAME><STATE>3</STATE><LCM_STATE>3</LCM_STATE>");
  });

  await t.test("a symbolic link runs the command", { skip: roostCommand().length > 1 && "needs dist/roost" }, async (t) => {
    await symlink(roostCommand()[0]!, inBase("onevm"));
    t.match(await must([inBase("onevm"), "list"]), /build-1 +runn/);
  });

  await t.test("onevm shutdown saves the disk after the guest has shut down", async (t) => {
    await roost("vm set build-1 --save sda=default/kept.raw");
    await roost("onevm shutdown 1 --yes --wait");
    await must(["qemu-img", "convert", "-O", "raw", join(pool, "kept.raw"), inBase("kept")]);
    t.equal((await readFile(inBase("kept"), "latin1")).slice(0, 4), "down");
    t.notMatch(await roost("onevm list"), "build-1");
  });
});

t.test("onevm and XML-RPC migrate a running guest without a reboot", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "onevm-migrate", 2);
  const [web] = await cluster.createGuests(["web"]);
  const target = (await cluster.nodes()).find(({ name }) => name !== web!.node)!;
  await cluster.must(["onevm", "migrate", String(web!.number), target.name, "--wait"]);
  t.equal(cluster.qemu(web!.id).node.name, target.name);
  t.match(await cluster.waitForMarks(cluster.node(target.name), "web"), { boots: 1, foundN: 0 }, "it is still in its first boot");

  await cluster.must(["settings", "set", "opennebula.xmlrpc", "on"]);
  const call = await createXmlRpcClient(cluster);
  const host = new RegExp(`<ID>(\\d+)</ID><NAME>${web!.node}<`).exec(await call("hostpool.info"))?.[1];
  const returnedMs = Date.now();
  await call("vm.migrate", web!.number, Number(host), true, false, -1, 0);
  await cluster.until("the migration back", ["web"], ({ node, state }) => node === web!.node && state === "running");
  t.equal(cluster.qemu(web!.id).node.name, web!.node);
  const marks = await cluster.waitForMarks(cluster.node(web!.node), "web", returnedMs);
  t.match(marks, { boots: 1, foundN: 0 }, "it is still in its first boot");
});
