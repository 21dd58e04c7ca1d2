/** Whichever way a list of disks comes in or goes out, the VM keeps booting from the same one. */
import t from "tap";
import { formatDomainXml } from "../../src/compat/libvirt/domain-xml.ts";
import type { Session } from "../../src/cli/client/session.ts";
import { withDefaults } from "../../src/base/rpc/rpc.ts";
import { readDescription } from "../../src/model/import/description.ts";
import { readDomain } from "../../src/model/import/libvirt.ts";
import { planImport } from "../../src/model/import/plan.ts";
import { writeOvf } from "../../src/model/import/write-ovf.ts";
import { cliHost } from "../support/api/cli.ts";
import { definition } from "../state/log.ts";
import { createPool } from "../support/cluster/commands.ts";

/** The files in the order that an import names them, with a star on the boot disk. */
function listImportedFiles(text: string): string[] {
  const { disks, bootDisk } = readDescription(text).vms[0]!;
  return disks.map(({ file }, i) => `${file}${i === (bootDisk ?? 0) ? "*" : ""}`);
}

t.test("a change cannot choose another boot disk by the order of its disks", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  await host.cluster.store.propose(createPool({ id: "p", name: "default", path: "/pool", shared: true }), { actor: "test" });
  const apply = (targets: string[], bootOrder = "") => {
    const disks = targets.map((target) => `{target: ${target}, size: 8MiB}`).join();
    host.files.set("-", `{name: web, cpus: 1, memory: 64MiB, nics: [], disks: [${disks}], boot-order: [${bootOrder}]}`);
    return host.run("vm apply -f - --yes".split(" "));
  };
  t.has(await apply(["vda", "vdb"]), { code: 0 });
  t.match((await apply(["vdb", "vda"])).err, "would boot from vdb instead of vda");
  t.match((await apply(["vdc", "vda", "vdb"], "cdrom")).err, "would boot from vdc instead of vda");
  t.has(await apply(["vdb", "vda"], "vda"), { code: 0 }, "the boot disk is named");
  t.has(await apply(["vdb", "vda"]), { code: 0 }, "the boot order is reset");
  t.has(await apply(["vda"]), { code: 0 }, "the boot disk is removed");
});

t.test("libvirt orders disks by their targets", async (t) => {
  const disks = ["vdb", "sda", "vda"].map((target) => `<disk><source file='/${target}'/><target dev='${target}'/></disk>`).join("");
  for (const boot of ["", "<boot dev='hd'/>"]) {
    const xml = `<domain><name>web</name><os>${boot}</os><devices>${disks}</devices></domain>`;
    t.same(readDomain(xml).bootOrder, ["vda"]);
    t.same(listImportedFiles(xml), ["/vda*", "/sda", "/vdb"]);
  }
});

t.test("dumpxml names the boot disk", async (t) => {
  const session = { call: async () => ({ volumes: [], nextPageToken: "" }) } as unknown as Session;
  const dump = async (targets: string[], bootOrder: string[]) => {
    const disks = targets.map((target) => ({ target, pool: "p", bus: "virtio", device: "disk" }));
    return readDomain(await formatDomainXml(session, "", withDefaults("VmDefinition", { name: "web", disks, bootOrder }))).bootOrder;
  };
  t.same(await dump(["vda", "vdb"], ["vdb"]), ["vdb"]);
  t.same(await dump(["vdb", "vda"], []), ["vdb"]);
  t.equal(await dump(["vda", "vdb"], []), undefined);
});

t.test("an OVA has the disks in the order of their targets", async (t) => {
  const disks = ["vdb", "vda"].map((target) => ({ target, bus: "virtio" as const, file: target, sizeBytes: 512, fileBytes: 1 }));
  t.same(listImportedFiles(writeOvf(definition("web"), "", disks)), ["vda", "vdb*"]);
});

t.test("the disks of an OVA keep their names in the guest's /dev/disk/by-id", async (t) => {
  const names = [{ target: "vda", serial: "007" }, { target: "vdc" }, { target: "vdd" }];
  const disks = names.map((one) => ({ ...one, bus: "virtio" as const, file: one.target, sizeBytes: 512, fileBytes: 1 }));
  const vm = readDescription(writeOvf(definition("web"), "", disks)).vms[0]!;
  t.has(planImport(vm, { available: { networks: [], bridges: [] } }).definition.disks, names);
  t.same(vm.unsupported, []);
});

t.test("dumpxml has secure boot, the TPM, serial numbers and limits, and an import keeps the disks' names", async (t) => {
  const session = { call: async () => ({ volumes: [], nextPageToken: "" }) } as unknown as Session;
  const names = [{ target: "vdb" }, { target: "vdd", serial: "007", limits: { iops: 500, readBandwidthBytes: 2 ** 20 } }];
  const disks = names.map((one) => ({ ...one, pool: "p", bus: "virtio", device: "disk", format: "raw" }));
  const nics = [{ network: "default", mac: "52:54:00:00:00:01", model: "virtio", limits: { inboundMbps: 100, outboundMbps: 7 } }];
  for (const firmware of ["uefi", "uefi-secure"]) {
    const vm = { name: "web", cpus: 1, memoryMib: 64, arch: "x86_64", machineType: "q35", firmware, tpm: true, disks, nics };
    const xml = await formatDomainXml(session, "00000001-0000-4000-8000-000000000000", withDefaults("VmDefinition", vm));
    t.has(readDomain(xml), { firmware, tpm: true, nics: [{ limits: nics[0]!.limits }] });
    t.same(readDomain(xml).judgments, []);
    const imported = planImport(readDescription(xml).vms[0]!, { available: { networks: ["default"], bridges: [] } }).definition;
    t.has(imported.disks, names);
    t.equal(imported.disks?.[0]?.serial, undefined);
  }
});

t.test("UEFI has secure boot wherever libvirt would choose it", async (t) => {
  const read = (machine: string, loader = "") =>
    readDomain(`<domain><os firmware='efi'><type machine='${machine}'>hvm</type>${loader}</os></domain>`).firmware;
  t.same([read("q35"), read("pc"), read("q35", "<loader secure='no'/>")], ["uefi-secure", "uefi", "uefi"]);
});
