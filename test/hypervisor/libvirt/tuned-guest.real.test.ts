/** A domain with all of its tuning starts, takes new devices, and keeps its CPU and generation ID through a migration and a suspend. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import type { DiskAttachment, DomainSpec, Session } from "../../../src/hypervisor/driver.ts";
import { domainName } from "../../../src/hypervisor/libvirt/domain-mark.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { canUseIoUring } from "../../../src/hypervisor/libvirt/io-uring.ts";
import { guestDisk } from "../../support/real/guest.ts";
import { createGuestDir, type PrivateLibvirtd, startLibvirtd } from "../../support/real/libvirtd.ts";

const CLUSTER = "aaaaaaaa-0000-4000-8000-000000007e57";
const GENERATION_ID = "12345678-0000-8000-8000-00000000abcd";

interface Host {
  libvirtd: PrivateLibvirtd;
  session: Session;
}

t.test("a tuned guest", { timeout: 120_000 }, async (t) => {
  const folder = await createGuestDir("tuned");
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const hosts: Host[] = [];
  for (const libvirtd of await Promise.all([startLibvirtd(1), startLibvirtd(2)])) {
    if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
    const client = { socketPaths: [libvirtd.socketPath] };
    const options = { clusterId: CLUSTER, acceleration: "tcg", client, migrationDir: join(libvirtd.folder, "m") } as const;
    const driver = new LibvirtDriver(options, { log: silentLogger });
    t.teardown(() => libvirtd.stop());
    t.teardown(() => driver.close());
    hosts.push({ libvirtd, session: await driver.login() });
  }
  const [first, second] = hosts as [Host, Host];
  const disk = (target: string, more: Partial<DiskAttachment>): DiskAttachment => {
    const path = join(folder, `${target}.raw`);
    writeFileSync(path, guestDisk());
    return {
      source: { kind: "file", path, format: "raw" },
      target,
      bus: "virtio",
      device: "disk",
      readonly: false,
      cache: "none",
      ...more,
    };
  };
  const nic = (last: string) => ({ mac: `52:54:00:00:00:${last}`, bridge: "br0", model: "virtio" }) as const;
  const serialLogPath = join(folder, "serial.log");
  let spec: DomainSpec = {
    vmId: "11111111-2222-4333-8444-000000007e57",
    generation: 1,
    clusterId: CLUSTER,
    name: "tuned",
    generationId: GENERATION_ID,
    cpus: 3,
    maxCpus: 4,
    sockets: 2,
    guestNuma: true,
    memoryMib: 18,
    boot: null,
    disks: [disk("vda", { isLocal: true, cache: "default" }), disk("sdb", { bus: "scsi", serial: "data-1" })],
    nics: [nic("01")],
    serialLogPath,
  };
  const ask = ({ libvirtd }: Host, command: string): string =>
    libvirtd.virsh("qemu-monitor-command", "--hmp", domainName(spec, spec.name), command);
  const getXml = ({ libvirtd }: Host): string => libvirtd.virsh("dumpxml", domainName(spec, spec.name));
  const writes = async (): Promise<void> => {
    const marks = (): string => readFileSync(serialLogPath, "latin1").replaceAll(/[^.!]/g, "");
    for (const before = marks().length; marks().length < before + 2;) await sleep(20);
    t.notMatch(marks(), "!", "the guest writes to its disk");
  };
  const migrate = async (from: Host, to: Host, next: DomainSpec): Promise<void> => {
    const outgoing = await from.session.migrateOut(spec);
    const incoming = await to.session.migrateIn(next, outgoing.offer);
    const limits = { signal: new AbortController().signal, bandwidthMibPerSecond: null, downtimeMs: 300, progress: () => {} };
    await incoming.complete(
      await outgoing.push(incoming.ticket, async () => incoming.socketPath, { ...limits, generation: next.generation }),
    );
    await from.session.destroy(spec);
    await to.session.resume((spec = next));
  };

  await first.session.define(spec);
  await first.session.start(spec, { paused: false });
  await writes();
  const cpu = await first.session.guestCpu!(spec);
  t.match(cpu, { kvm: false, model: "qemu64" });
  t.equal(ask(first, "info vm-generation-id").trim(), GENERATION_ID);
  t.match(ask(first, "info numa"), /2 nodes[^]*node 0 size: 10 MB[^]*node 1 size: 8 MB/);
  const devices = ask(first, "info qtree");
  for (const part of [/dev: virtio-rng-device/, /serial = "data-1"/, /num-queues = [34] /, /mq = true/]) t.match(devices, part);
  t.equal(getXml(first).includes("io='io_uring'"), await canUseIoUring(spec.disks));

  const added = { disk: disk("vdc", { serial: "0042" }), nic: nic("02") };
  await first.session.plug(spec, { disk: added.disk });
  await first.session.plug(spec, { nic: added.nic });
  await first.session.confine(spec, { vcpus: 3, cpus: [0] });
  const hasThread = /Running hypervisor: QEMU (?:9|\d\d)\./.test(first.libvirtd.virsh("version"));
  t.equal(getXml(first).includes("<iothreadpin iothread='1' cpuset='0'"), hasThread);
  t.equal(getXml(first).match(/<driver [^>]*iothread='1'/g)?.length, hasThread ? 3 : undefined, "two disks and the SCSI controller");
  t.equal(getXml(first).match(/<driver queues='4'/g)?.length, 2, "both NICs have a queue for each possible vCPU");

  const { offer } = await first.session.migrateOut(spec);
  const sent = JSON.parse(Buffer.from(offer).toString()) as { cookie: string };
  const cookie = btoa(atob(sent.cookie).replace("</cpu>", "<feature policy='require' name='avx512f'/></cpu>"));
  const whole = { ...spec, generation: 2, disks: [...spec.disks, added.disk], nics: [...spec.nics, added.nic] };
  const greedy = second.session.migrateIn(whole, Buffer.from(JSON.stringify({ ...sent, cookie })));
  await t.rejects(greedy, { message: /lacks CPU features that the guest is using: avx512f/ });

  await migrate(first, second, { ...whole, disks: whole.disks.map(({ isLocal: _, ...shared }) => shared) });
  await writes();
  t.notMatch(getXml(second), "io_uring", "each host decides how it reaches a disk");
  t.strictSame(await second.session.guestCpu!(spec), cpu);
  await migrate(second, first, { ...spec, generation: 3 });

  const path = join(folder, "memory");
  writeFileSync(path, "");
  await first.session.save(spec, path, { signal: new AbortController().signal, progress: () => {} });
  spec = { ...spec, generation: 4 };
  await second.session.define(spec);
  await second.session.restore(spec, { path, generation: 3 });
  await second.session.resume(spec);
  await writes();
  t.equal(ask(second, "info vm-generation-id").trim(), GENERATION_ID);
  await second.session.destroy(spec);
});
