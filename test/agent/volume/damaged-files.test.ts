/** A file that was emptied or cut short never turns into a disk with zeros. */
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { findSources } from "../../../src/agent/capture/sources.ts";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { runHandler } from "../../../src/agent/jobs/handlers.ts";
import { prepareDisks } from "../../../src/agent/vm/disks/disks.ts";
import type { View } from "../../../src/model/view.ts";
import type { Vm, VmDefinition } from "../../../src/model/vm/vm.ts";
import { vmFileName } from "../../../src/model/volume/names.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { diskIn } from "../../state/log.ts";
import { poolRow } from "../../storage/support.ts";
import { testView, testVm, testVolumes } from "../../support/cluster/builders.ts";
import { VolumeTransfers } from "../../../src/agent/transfer/volumes.ts";

const REFUSAL = /is an empty file/;
const directory = t.testdir();
const pools = new Map([["p", await openPool(poolRow(directory), { nodeId: "a", mayInitialise: true })]]);
const path = join(directory, "old.raw");

for (const name of ["copy-volumes", "copy-image", "resize-volume"])
  for (const [length, refusal] of [
    [0, REFUSAL],
    [512, /it has 512 of its 1024 bytes/],
  ] as const)
    t.test(`${name} of ${length} bytes`, async (t) => {
      await writeFile(path, "x".repeat(length));
      const measured = { reference: "p/old.raw", format: "raw", lengthBytes: 1_024 };
      const facts = { pool: "p", role: { kind: "standalone" }, state: "ready", nodeId: null, sizeBytes: 4_096, measured };
      const toRow = (id: string) => ({ ...facts, id, file: `${id}.raw`, source: "volume:p/old.raw old" });
      const copy = { origin: { kind: "volumes" }, destination: { kind: "volume" }, disks: [{ volumeId: name, from: "old" }] };
      const view = () => ({ ...testView([], []), volumes: new Map(["old", name].map((id) => [id, toRow(id)])) });
      const transfers = new VolumeTransfers({ nodeId: "a", store: { view }, pools: async () => pools } as never);
      const context = {
        task: { number: 1, object: { id: name === "resize-volume" ? "old" : name }, copy },
        job: { name, state: "sent", nodeId: "a" },
        view,
        pools,
        openVolume: transfers.open.bind(transfers),
        confirmAttempt: async () => {},
        step() {},
      } as unknown as JobContext;
      await t.rejects(runHandler(context), refusal);
      t.equal((await readFile(path)).length, length, "it was not padded");
    });

t.test("the image or the TPM state of a VM", async (t) => {
  const toVm = (id: string, definition: Partial<VmDefinition>): Vm => {
    const claim = { nodeId: "a", generation: 2, deadline: true, sinceMs: 0 };
    return { ...testVm(id, definition, {}), generation: 2, claim };
  };
  await writeFile(path, "");
  const rows = { volumes: new Map() };
  const disk = { ...diskIn("p"), sizeBytes: 4_096 };
  await t.rejects(prepareDisks(rows, toVm("web", { disks: [{ ...disk, source: "p/old.raw", clone: true }] }), pools), REFUSAL);
  const vm = toVm("vault", { disks: [disk], tpm: true });
  await writeFile(join(directory, vmFileName(vm.id, listNvramDisks(vm.definition)[0]!)), "");
  await writeFile(join(directory, vmFileName(vm.id, disk)), "x".repeat(4_096));
  await t.rejects(prepareDisks(testVolumes(vm, { writtenSince: 1 }), vm, pools), REFUSAL);
});

t.test("a VM's own file", async (t) => {
  const disk = { ...diskIn("p"), format: "raw", source: "p/image.raw", clone: true, sizeBytes: null } as const;
  const diskMove = { taskId: "t1", generation: null, phase: "copying" as const, copies: [{ target: "vda", copyId: "copy" }] };
  const vm: Vm = { ...testVm("db", { disks: [disk] }, {}), claim: null, homeNodeId: "a", diskMove };
  const copy = { pool: "p", file: "moved.raw", state: "making" };
  const view = {
    vms: new Map([[vm.id, vm]]),
    volumes: new Map<string, object>([["copy", copy], ...testVolumes(vm, { writtenSince: 1 }).volumes]),
  } as unknown as View;
  const nvram = listNvramDisks({ ...vm.definition, firmware: "uefi" });
  for (const one of [disk, ...nvram]) await writeFile(join(directory, vmFileName(vm.id, one)), "");
  const context = { task: { id: "t1", object: { id: vm.id }, params: {} }, view: () => view, pools, confirmAttempt: async () => {} };
  const runJob = (name: string) =>
    runHandler({ ...context, job: { name, state: "sent", nodeId: "a", params: {} } } as unknown as JobContext);

  await t.rejects(runJob("copy-disks"), REFUSAL);
  t.match(JSON.stringify(await runJob("check-disks")), /"missing"/);
  t.same((await findSources(view, vm, nvram, pools)).sources.length, 0, "a snapshot leaves out empty UEFI variables");

  await writeFile(join(directory, "image.raw"), "x".repeat(512));
  const claim = { nodeId: "a", generation: 2, deadline: true, sinceMs: 0 };
  await prepareDisks(testVolumes(vm, { isGivenUp: true }), { ...testVm("db", { disks: [disk] }, {}), generation: 2, claim }, pools);
  t.equal(await readFile(join(directory, vmFileName(vm.id, disk)), "utf8"), "x".repeat(512), "a disk that was given up is created again");
});
