/** The real virsh against the libvirt interface. To save process starts, most commands reach it in this process, over a socket. */
// @area compat
// @lane shared
import "../support/real/private-network.ts";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { readFile, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { join } from "node:path";
import t, { type Test } from "tap";
import { CHECKOUT } from "../../scripts/lab/paths.ts";
import { tryRun } from "../../scripts/lab/run.ts";
import { shellQuote } from "../../src/base/text/shell-quote.ts";
import { DESKTOP_XML_PATH } from "../model/import/descriptions.ts";
import { worded } from "../support/messages.ts";
import { serializeContext } from "../../src/cli/client/context.ts";
import { cliHost, startFakeAgents } from "../support/api/cli.ts";
import { serveWithVdc } from "../support/api/tls-server.ts";
import { readGuide } from "../support/guide.ts";

t.setTimeout(600_000);
const skip = !existsSync("/usr/bin/virsh") && "virsh is not installed";
const HOW_TO = readGuide("other-clients#virsh");
const EXAMPLE = /```xml\n([^]*?)```/.exec(HOW_TO)![1]!;

async function setUp(t: Test) {
  const host = await cliHost(1, Date.now());
  const flags: string[] = [];
  const agents = startFakeAgents(host.cluster);
  const socket = join(host.folder, "libvirt.sock");
  const server = createServer((peer) => {
    const write = async (bytes: Uint8Array): Promise<void> => void peer.write(bytes);
    void host.run(["libvirt-server", ...flags], { raw: { input: () => peer, write, enterRawMode: () => null } });
  });
  await once(server.listen(socket), "listening");
  t.teardown(async () => {
    server.close();
    agents();
    await host.close();
  });
  const roost = async (line: string, input = ""): Promise<string> => {
    const { code, out, err } = await host.run(line.split(" "), { readStdin: async () => input });
    if (code !== 0) throw new Error(`${line}: ${err}`);
    await agents.quiet();
    return out;
  };
  /** Returns both output streams. */
  const virsh = async (line: string, xml?: string, env = {}): Promise<string> => {
    const file = join(host.folder, "domain.xml");
    if (xml !== undefined) await writeFile(file, xml);
    const { stdout, stderr } = await tryRun(["virsh", "-q", "-c", `roost+unix:///?socket=${socket}`, line.replace("FILE", file)], {
      timeoutMs: 60_000,
      env,
    });
    await agents.quiet();
    return (stdout + stderr).trim();
  };
  await roost("pool create shared --path /srv/shared --shared");
  await roost("network create default --subnet 10.9.0.0/24");
  const create = (name: string, more = ""): Promise<string> =>
    roost(
      "vm create -f - --wait",
      `{name: ${name}, cpus: 1, memory: 64MiB, labels: {app: web}, nics: [{bridge: br0}], disks: [{pool: shared, size: 1GiB}]${more}}`,
    );
  const { state } = host.cluster.store;
  const findVm = (name: string) => state.vms.get(state.vmIdByName.get(name) ?? "");
  const listVolumes = (): string[] => [...state.volumes.values()].map(({ id, state }) => `${id} ${state}`);
  const edit = async (name: string, script: string): Promise<string> => {
    const editor = join(host.folder, "editor");
    await writeFile(editor, `#!/bin/sh\nexec sed -i ${shellQuote(script)} "$1"\n`, { mode: 0o755 });
    return await virsh(`edit ${name}`, undefined, { VISUAL: editor });
  };
  return { host, socket, flags, roost, virsh, edit, create, findVm, listVolumes };
}

t.test("virsh shows VMs and changes their power", { skip }, async (t) => {
  const { host, virsh, create, findVm } = await setUp(t);
  await create("web");
  const { id } = findVm("web")!;
  const ownProgram = [process.execPath, "--disable-warning=ExperimentalWarning", join(CHECKOUT, "src/main.ts")];
  const uri = await host.run(["libvirt-uri"], { ownProgram, homeDir: join(host.folder, "it's a&b") });
  const listed = await tryRun(["virsh", "-c", uri.out.trim(), "list"], { timeoutMs: 120_000 });
  t.match(listed.stdout, /1 +web +running/, listed.stderr);
  const withToken = await host.run(["libvirt-uri"], { env: { ...host.io.env, ROOST_API_TOKEN: "secret" } });
  t.match(withToken.err, /--token-file/, "a token that libvirt would drop is rejected");

  t.match(await virsh("dominfo 1"), new RegExp(`Name: +web\nUUID: +${id}\n[^]*State: +running[^]*65536 KiB[^]*Persistent: +yes`));
  t.match(await virsh(`domblklist ${id}; domiflist web`), /vda +\S+qcow2[^]*bridge +br0 +virtio/);
  t.match(await virsh(`destroy ${id.slice(0, 13)}`), /failed to get domain/, "a name is not an ID prefix");
  t.match(await virsh("suspend web; domstate web; list --state-paused --name; resume web; domstate web"), /^paused\s+web\s+running$/);
  t.equal(await virsh("reboot web"), "");
  t.equal(await virsh("shutdown web"), "");
  t.match(await virsh("list --name; list --all"), /^- +web +shut off$/);
  t.match(await virsh("start web; domstate web; destroy web; domstate web"), /^running\s+shut off$/);
  t.match(await virsh("destroy web"), /domain is not running/);
  t.match(await virsh("autostart web"), /DOMAIN_SET_AUTOSTART is not supported/);
  t.match(await virsh("list --autostart"), /VIR_CONNECT_LIST_DOMAINS_AUTOSTART is not supported/);

  const { state } = host.cluster.store;
  // The fake agents cannot save memory.
  state.write({ table: "vms", key: id, row: { ...findVm("web")!, state: "suspended" } });
  t.match(await virsh("destroy web; undefine web"), /domain is not running[^]*managed.save/);
  t.equal(findVm("web")?.state, "suspended", "the saved memory is kept");
});

t.test("define, create and undefine never lose a disk", { skip }, async (t) => {
  const { roost, virsh, create, findVm, listVolumes } = await setUp(t);
  await create("web");
  const volumes = listVolumes();
  const { volumeId } = findVm("web")!.definition.disks[0]!;
  const xml = await virsh("dumpxml web");
  const before = findVm("web")!.definition;
  t.equal(await virsh("define FILE", xml), "");
  t.same([findVm("web")!.definition, findVm("web")!.nextDefinition], [before, undefined], "its own XML changes nothing");
  t.match(await virsh("define FILE", xml.replace(/<disk[^]*<\/disk>/, "")), /leaves out disk vda/);
  t.match(await virsh("define FILE", xml.replace(/<uuid>.*/, "")), /already exists/);
  t.match(await virsh("define FILE", xml.replace("<name>web", "<name>other")), /web is already defined with UUID/);

  t.match(await virsh("undefine web; domstate web; list --transient --name"), /^running\s+web$/);
  t.equal(await virsh("destroy web; list --all"), "");
  t.same(listVolumes(), volumes);
  t.match(await virsh("define FILE; start web; domstate web", xml), /^running$/);
  t.equal(findVm("web")!.definition.disks[0]!.volumeId, volumeId, "the same XML attaches the kept volume");
  t.equal(await virsh("destroy web; define FILE", xml.replace("<vcpu>1", "<vcpu>2")), "");
  t.equal(findVm("web")!.definition.cpus, 2);
  t.equal(await virsh("undefine web; list --all"), "");
  t.match(await virsh("create FILE; domstate web; destroy web; list --all", xml), /^running$/);
  t.same(listVolumes(), volumes);

  await roost("vm create -f - --stopped", "{name: efi, cpus: 1, memory: 64MiB, firmware: uefi, disks: [{pool: shared, size: 1GiB}]}");
  t.match(await virsh("undefine efi"), /pass `--nvram`/);
  t.match(await virsh("undefine efi --keep-nvram"), /KEEP_NVRAM is not supported/);
  t.equal(await virsh("undefine efi --nvram; list --all"), "");

  await roost("vdc create shop");
  await roost("vm create -f - --stopped", '{name: web, vdc: shop, cpus: 1, memory: 64MiB, nics: [], labels: {libvirt/transient: "true"}}');
  t.match(await virsh("create FILE", xml.replace(/<uuid>.*/, "")), /already exists/, "a tenant's namesake gets no disk");
});

t.test("domain XML that would mean another VM is rejected", { skip }, async (t) => {
  const { virsh, findVm } = await setUp(t);
  const cases: [from: string, to: string, error: RegExp][] = [
    ["<devices>", "<devices><hostdev/>", /devices\/hostdev: it passes host hardware through/],
    ["type='qcow2'", "type='vmdk'", /driver\/@type: roost does not support/],
    ["MiB", "pages", /memory\/@unit: roost does not support/],
    ["/srv/shared/web1.qcow2", "/etc/shadow", /\/etc\/shadow: is not in any pool/],
    ["web1.qcow2", "../../etc/shadow", /source: expected/],
    ["<source file", "<source pool='shared' file", /disk vda: expected a <source> with file/],
    ["</vcpu>", "</cpu>", /XML is malformed/],
    ["<domain", '<!DOCTYPE d [<!ENTITY e SYSTEM "file:///etc/passwd">]><domain', /document type declaration/],
  ];
  for (const [from, to, error] of cases) t.match(await virsh("define FILE", EXAMPLE.replace(from, to)), error);
  t.equal(findVm("web1"), undefined);
  t.equal(await virsh("define FILE", EXAMPLE), "");
  t.match(worded(findVm("web1")), {
    state: "stopped",
    definition: { memoryMib: 512, disks: [{ source: "shared/web1.qcow2", clone: false }], nics: [{ network: "default" }] },
  });
});

t.test("a UEFI domain gets a disk for its state, and keeps it", { skip }, async (t) => {
  const { virsh, findVm } = await setUp(t);
  const xml = (await readFile(DESKTOP_XML_PATH, "utf8")).replace("<os>", "<os firmware='efi'>");
  t.equal(await virsh("define FILE", xml), "");
  const before = findVm("desktop")!.definition;
  t.match(before, { firmware: "uefi-secure", machineType: "q35", disks: [{ clone: false }, { target: "vdy", clone: true }] });
  for (const again of [xml, await virsh("dumpxml desktop")]) t.equal(await virsh("define FILE", again), "");
  t.same(findVm("desktop")!.definition, before);
});

t.test("define warns of each device that it replaces, also in a log file", { skip }, async (t) => {
  const { host, socket, flags, findVm } = await setUp(t);
  const [file, log] = ["domain.xml", "log"].map((name) => join(host.folder, name)) as [string, string];
  const nic = "<interface type='user'><model type='igb'/><address type='pci' bus='0' slot='0x04'/></interface>";
  const xml = EXAMPLE.replace(/<interface[^]*<\/interface>/, `${nic}<controller type='scsi' model='lsilogic'/>`);
  await writeFile(file, xml.replace("dev='vda' bus='virtio'", "dev='sda' bus='scsi'"));
  flags.push("--warnings", log);
  await tryRun(["sh", "-c", 'virsh -c "$0" define "$1" > "$2" 2>&1', `roost+unix:///?socket=${socket}`, file, log], { timeoutMs: 60_000 });
  const output = await readFile(log, "utf8");
  for (const warning of ["disk sda: it moves to SATA", "NIC 1: user-mode", "NIC 1: its name in Linux was ens4", "NIC 1: igb becomes e1000"])
    t.match(output, `warning: changing ${warning}`);
  t.match(findVm("web1")?.definition, { disks: [{ bus: "sata" }], nics: [{ model: "e1000" }] });
});

t.test("edit changes only what was edited, and never replaces a disk", { skip }, async (t) => {
  const { virsh, edit, create, findVm, listVolumes } = await setUp(t);
  await create("web", ", description: \"<a> &amp; 'b'\\n  c\\n\", context: {user: ann}");
  const volumes = listVolumes();
  const before = findVm("web")!.definition;
  t.match(await edit("web", "s/<vcpu>1/<vcpu>2/"), /^$|edited/);
  t.same(findVm("web")!.nextDefinition, { ...before, cpus: 2 });
  await virsh("destroy web");
  const xml = await virsh("dumpxml web");
  const refused: [from: string | RegExp, to: string, error: RegExp][] = [
    [/volume="[^"]*"/, 'volume="other.qcow2"', /leaves out disk vda/],
    ['type="qcow2"', 'type="raw"', /format/],
    ['dev="vda"', 'dev="vdb"', /target of disk vda/],
  ];
  for (const [from, to, error] of refused) t.match(await virsh("define FILE", xml.replace(from, to)), error);
  // Without a terminal, virsh does not print the reason.
  t.match(await edit("web", "/<disk/,/<.disk>/d"), /error/);
  t.same([listVolumes(), findVm("web")!.definition], [volumes, { ...before, cpus: 2 }]);
  t.match(await virsh("undefine web --remove-all-storage --wipe-storage"), /not found|not supported/);
  t.same(listVolumes(), volumes);
});

t.test("edit works with NVMe disks and floppies, and keeps the settings of a NIC", { skip }, async (t) => {
  const { roost, edit, findVm } = await setUp(t);
  const disks = "[{pool: shared, size: 1GiB, bus: nvme}, {pool: shared, type: floppy}]";
  const nic = '{bridge: br0, mac: "52:54:00:00:00:0a", limits: {inboundMbps: 5}}';
  await roost("vm create -f - --stopped", `{name: odd, cpus: 1, memory: 64MiB, disks: ${disks}, nics: [${nic}]}`);
  const before = findVm("odd")!.definition;
  t.match(await edit("odd", "s/<vcpu>1/<vcpu>2/; s/:0a/:0A/"), /^$|edited/);
  t.same(findVm("odd")!.definition, { ...before, cpus: 2 });
  t.match(await edit("odd", "s/br0/br1/"), /^$|edited/);
  t.same(findVm("odd")!.definition.nics, [{ ...before.nics[0], bridge: "br1" }]);
});

t.test("a tenant can do what the API allows, and no more", { skip }, async (t) => {
  const { host, flags, roost, virsh, create, findVm } = await setUp(t);
  const { port } = await serveWithVdc(t, host.cluster);
  await create("foreign");
  const foreignXml = await virsh("dumpxml foreign");
  await roost("vm create -f - --wait", "{name: own, vdc: web, cpus: 1, memory: 64MiB, nics: [], disks: [{pool: shared, size: 1GiB}]}");
  await roost("user create ann --role admin");
  await roost("user create tom --vdc web=operator");
  const token = (await roost("user token create virsh --user tom")).trim();
  const context = { name: "tom", endpoints: [`127.0.0.1:${port}`], ca: host.cluster.ca.certificatePem, token };
  host.files.set("/tom.yaml", await serializeContext(context));
  flags.push("--context", "/tom.yaml");

  t.equal(await virsh("list --all --name"), "own");
  for (const name of ["foreign", "1", findVm("foreign")!.id]) t.match(await virsh(`destroy ${name}`), /failed to get domain/);
  const xml = await virsh("dumpxml own");
  t.equal(await virsh("destroy own; undefine own; list --all"), "");
  const withDisk = (from: string): string => xml.replace(/<disk[^]*<\/disk>/, /<disk[^]*<\/disk>/.exec(from)![0]);
  const bridge = "<interface type='bridge'><source bridge='br0'/><model type='virtio'/></interface>";
  const block = "<disk type='block'><source dev='/dev/sda'/><target dev='vda'/></disk>";
  for (const attack of [...[foreignXml, EXAMPLE, block].map(withDisk), xml.replace("</devices>", `${bridge}</devices>`)])
    t.match(await virsh("define FILE", attack), /creating a disk from|writing directly|no node offers|host bridge/);
  t.equal(await virsh("define FILE; start own; domstate own", xml), "running");
  t.equal(findVm("own")!.definition.vdc, "web");
});
