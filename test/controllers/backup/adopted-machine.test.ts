/** What a restore makes of the UEFI and TPM state that an adopted VM had on its host. */
import t from "tap";
import { planMachine } from "../../../src/controllers/backup/adopted-machine.ts";
import { FIRMWARE_SETTINGS_BYTES } from "../../../src/hypervisor/firmware.ts";
import { findHostState } from "../../../src/hypervisor/libvirt/xml/host-state.ts";
import type { BackupManifest } from "../../../src/storage/backup/contract.ts";
import { definition } from "../../state/log.ts";

const toHardware = (backend = "<backend type='emulator' version='2.0'/>"): string =>
  `<domain><os><loader type='pflash' secure='yes'>/code.fd</loader><nvram>/vars.fd</nvram></os><devices><tpm>${backend}</tpm></devices></domain>`;

function plan(sizes: Record<string, number>, keepsHardware: boolean) {
  const original = definition("old", { requirements: 'name = "n1"' });
  const disks = Object.entries(sizes).map(([target, sizeBytes]) => ({ target, volumeId: target, sizeBytes }));
  const manifest = { vmId: "id", config: { definition: original, hardware: toHardware() }, disks } as BackupManifest;
  const { definition: restored, disks: used, warnings } = planMachine(manifest, original, keepsHardware);
  return { machine: [restored.firmware, restored.tpm, restored.requirements], targets: used.map(({ target }) => target), warnings };
}

t.test("the state is found where libvirt keeps it", async (t) => {
  t.same(findHostState(toHardware(), "id"), {
    uefi: { firmware: "uefi-secure", path: "/vars.fd", format: "raw" },
    tpm: { path: "/var/lib/libvirt/swtpm/id/tpm2/tpm2-00.permall" },
  });
  for (const backend of ["<backend type='passthrough'/>", "<backend type='emulator' version='1.2'/>"])
    t.same(findHostState(toHardware(backend), "id").tpm, { path: null }, backend);
  t.same(findHostState("not XML", "id"), {});
});

t.test("a VM gets volumes for the state, and is tied to its host only while it has that host's hardware", async (t) => {
  const sizes = { vda: 512, nvramsecure: FIRMWARE_SETTINGS_BYTES, tpm: 8_192 };
  const targets = Object.keys(sizes);
  t.same(plan(sizes, true), { machine: ["uefi-secure", true, 'name = "n1"'], targets, warnings: [] });
  t.same(plan(sizes, false), { machine: ["uefi-secure", true, undefined], targets, warnings: [] });
});

t.test("variables of another size fit only the VM's own firmware", async (t) => {
  const sizes = { vda: 512, nvramsecure: 2 ** 17, tpm: 8_192 };
  t.same(plan(sizes, true).targets, Object.keys(sizes));
  const { targets, warnings } = plan(sizes, false);
  t.same(targets, ["vda", "tpm"]);
  t.match(warnings, [/for another firmware/]);
});

t.test("without state in the backup, the VM keeps its host's, or gets new state with the standard hardware", async (t) => {
  t.same(plan({ vda: 512 }, true).machine, [undefined, undefined, 'name = "n1"']);
  const { machine, warnings } = plan({ vda: 512 }, false);
  t.same(machine, ["uefi-secure", true, undefined]);
  t.match(warnings, [/no UEFI variables/, /no TPM state/]);
});
