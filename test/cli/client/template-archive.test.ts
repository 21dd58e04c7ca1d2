/** `roost template download` and `upload`, with GNU tar as the other implementation. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { acceptUploads } from "../../support/api/uploads.ts";

const host = await cliHost();
const dir = join(host.folder, "files");
for (const path of [dir, join(host.folder, "pool")]) mkdirSync(path);
const staged = await acceptUploads(host.cluster, join(host.folder, "pool"));
const agents = startFakeAgents(host.cluster);
t.teardown(async () => {
  agents();
  await host.close();
});
const disk = Buffer.concat([Buffer.alloc(512), randomBytes(3 * 2 ** 20)]);
host.cluster.server.subsystems.volumes.read = async function* () {
  for (let at = 0; at < disk.length; at += 2 ** 20) yield { data: disk.subarray(at, at + 2 ** 20), totalBytes: disk.length };
};
const roost = (line: string) => host.run(line.split(" "));
const sh = (script: string): string => execFileSync("sh", ["-ec", script], { cwd: dir, encoding: "utf8", stdio: "pipe" });
const upload = (file: string) => roost(`template upload copy ${join(dir, file)} --wait`);

t.test("tar can read the archive", async (t) => {
  for (const line of [
    "vm create web --disk 1GiB --cpus 1 --memory 64MiB --wait",
    "vm stop web --wait",
    "template create web --from-vm web --wait",
  ])
    t.match(await roost(line), { code: 0 }, line);
  t.match(await roost("template download web"), { code: 0, out: "web: saved to web.tar\n" });
  writeFileSync(join(dir, "web.tar"), host.files.get("web.tar") ?? "", "latin1");

  t.equal(sh("tar -xvf web.tar; sha256sum --quiet -c SHA256SUMS"), "template.json\nvda.qcow2\nSHA256SUMS\n");
  t.ok(readFileSync(join(dir, "vda.qcow2")).equals(disk));
});

t.test("a damaged or hostile archive is refused", async (t) => {
  const backed = "qemu-img create -q -f qcow2 -u -b /etc/shadow -F raw vda.qcow2 1M";
  symlinkSync("/etc/shadow", join(dir, "vdb.raw"));
  const cases: [script: string, error: RegExp][] = [
    ["head -c 2000000 web.tar > bad.tar", /not a valid template archive/],
    ["gzip -1 < web.tar > bad.tar", /not a valid template archive/],
    [": > bad.tar", /it is empty/],
    ["tar -cf bad.tar vda.qcow2", /first file is not template.json/],
    ["tar -cf bad.tar template.json vda.qcow2", /no SHA256SUMS/],
    ["tar -cf bad.tar template.json SHA256SUMS", /disk vda was not uploaded/],
    ["tar -cf bad.tar template.json vdb.raw", /not a regular file/],
    ["tar -cPf bad.tar --transform s,^vda,../vda, template.json vda.qcow2", /unexpected file/],
    [
      "mkdir a; cd a; head -c 512 /dev/zero > vda.qcow2; tar -cf ../bad.tar -C .. template.json SHA256SUMS -C a vda.qcow2",
      /does not match/,
    ],
    [
      `mkdir b; cd b; ${backed}; sha256sum vda.qcow2 > SHA256SUMS; cp ../template.json .; tar -cf ../bad.tar template.json vda.qcow2 SHA256SUMS`,
      /backing file/,
    ],
  ];
  for (const [script, err] of cases) {
    sh(script);
    t.match(await upload("bad.tar"), { code: 2, err }, script);
  }
  t.match(await upload("missing.tar"), { code: 3 });
  t.equal(host.cluster.store.state.snapshots.size, 1);
});

t.test("the archive becomes a template again", async (t) => {
  t.match(await upload("web.tar"), { code: 0, out: "copy: created\n" });
  t.ok((await staged.arrived()).equals(disk));
  t.match(await roost("vm create again --template copy --stopped"), { code: 0 });
  staged.offsets.length = 0;
  t.match(await upload("web.tar"), { code: 4, err: /already exists/ });
  t.same(staged.offsets, [], "a name conflict is reported before the upload");
});

t.test("the format of a raw disk is not detected from its content", async (t) => {
  sh("mv vda.qcow2 vda.raw; sha256sum vda.raw > SHA256SUMS; tar -cf raw.tar template.json vda.raw SHA256SUMS");
  t.match(await roost(`template upload raw ${join(dir, "raw.tar")} --wait`), { code: 0 });
  const { snapshots, volumes } = host.cluster.store.state;
  const raw = [...snapshots.values()].filter(({ disks }) => volumes.get(disks[0]!.volumeId)?.isSourceRaw === true);
  t.same(
    raw.map(({ name }) => name),
    ["raw"],
  );
});
