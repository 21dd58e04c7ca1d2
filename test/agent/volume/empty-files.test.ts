/** A file that was emptied never turns into a blank disk. */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { runHandler } from "../../../src/agent/jobs/handlers.ts";
import { prepareDisks } from "../../../src/agent/vm/disks/disks.ts";
import type { Vm, VmDefinition } from "../../../src/model/vm/vm.ts";
import { vmFileName } from "../../../src/model/volume/names.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { diskIn } from "../../state/log.ts";
import { poolRow } from "../../storage/support.ts";
import { testVm } from "../../support/cluster/builders.ts";

const REFUSAL = /is an empty file/;
const directory = t.testdir();
const pools = new Map([["p", await openPool(poolRow(directory), { nodeId: "a", mayInitialise: true })]]);
const path = join(directory, "old.raw");
t.beforeEach(() => writeFile(path, ""));

for (const name of ["copy-volumes", "copy-image", "resize-volume"])
  t.test(name, async (t) => {
    const toRow = (id: string) => ({ id, pool: "p", file: `${id}.raw`, nodeId: null, sizeBytes: 4_096, source: "volume:p/old.raw old" });
    const copy = { origin: { kind: "volumes" }, destination: { kind: "volume" }, disks: [{ volumeId: name, from: "old" }] };
    const context = {
      task: { object: { id: name === "resize-volume" ? "old" : name }, copy },
      job: { name, state: "sent", nodeId: "a" },
      view: () => ({ volumes: new Map(["old", name].map((id) => [id, toRow(id)])) }),
      pools,
      openVolume: async () => ({ location: { kind: "file", path, format: "raw" }, sizeBytes: 0, close: async () => {} }),
      confirmAttempt: async () => {},
      step() {},
    } as unknown as JobContext;
    await t.rejects(runHandler(context), REFUSAL);
  });

t.test("the image or the TPM state of a VM", async (t) => {
  const toVm = (id: string, definition: Partial<VmDefinition>): Vm => {
    const claim = { nodeId: "a", generation: 2, deadline: true, sinceMs: 0 };
    return { ...testVm(id, definition, {}), generation: 2, claim, written: { tpm: 1 } };
  };
  const rows = { volumes: new Map() };
  const disk = { ...diskIn("p"), sizeBytes: 4_096 };
  await t.rejects(prepareDisks(rows, toVm("web", { disks: [{ ...disk, source: "p/old.raw", clone: true }] }), pools), REFUSAL);
  const vm = toVm("vault", { disks: [disk], tpm: true });
  await writeFile(join(directory, vmFileName(vm.id, listNvramDisks(vm.definition)[0]!)), "");
  await t.rejects(prepareDisks(rows, vm, pools), REFUSAL);
});
