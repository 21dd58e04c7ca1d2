/** OpenNebula's templates, commands and XML-RPC, with a real agent and real guests. */
import { copyFile, mkdir, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import t from "tap";
import { ensureGuest } from "../../scripts/guest.ts";
import { cpioArchive } from "../../scripts/guest/cpio.ts";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { findExample } from "../compat/opennebula/examples.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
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

const CLIENT = `import ssl, sys, xmlrpc.client
one = xmlrpc.client.ServerProxy(sys.argv[1], context=ssl.create_default_context(cafile=sys.argv[2])).one
print(one.vmpool.info(sys.argv[3], -2, -1, -1, -1))`;

t.setTimeout(900_000);
t.test("the example files", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "opennebula", 1);
  await cluster.sampler.stop();
  const node = cluster.node(1);
  const inBase = (file: string): string => join(cluster.lab.base, file);
  const must = async (words: string[]): Promise<string> => {
    const { code, stdout, stderr } = await node.exec(words, { timeoutMs: 3 * SOON_MS });
    if (code !== 0) throw new Error(`${words.join(" ")}: ${stderr}`);
    return stdout;
  };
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
    await roost("user create ci --role admin");
    const token = (await roost("user token create one --user ci")).trim();
    const { apiAddress } = (JSON.parse(await roost("node list -o json")) as { apiAddress: string }[])[0]!;
    const origin = `https://${apiAddress.replace(/\d+$/, (port) => String(Number(port) + 2))}`;
    await must(["curl", "-k", "--noproxy", "*", "-o", inBase("web-ca.pem"), `${origin}/ca.pem`]);
    const list = (): Promise<string> => must(["/usr/bin/python3", "-c", CLIENT, `${origin}/RPC2`, inBase("web-ca.pem"), `ci:${token}`]);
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

t.test("onevm migrate moves a running guest without a reboot", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "onevm-migrate", 2);
  const [web] = await cluster.createGuests(["web"]);
  const target = (await cluster.nodes()).find(({ name }) => name !== web!.node)!;
  await cluster.must(["onevm", "migrate", String(web!.number), target.name, "--wait"]);
  t.equal(cluster.qemu(web!.id).node.name, target.name);
  t.match(await cluster.waitForMarks(cluster.node(target.name), "web"), { boots: 1, foundN: 0 }, "it is still in its first boot");
});
