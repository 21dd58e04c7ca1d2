/** Until when an import in place can be undone, on loop devices. */
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { access, open, readFile, rename, writeFile } from "node:fs/promises";
import t from "tap";
import { MIB } from "../../../src/base/units.ts";
import { formatDiskAddress } from "../../../src/model/volume/disk.ts";
import type { Devices } from "../../../src/storage/block/devices.ts";
import { LOOP_BIN, loopSkipReason, LoopStorage } from "../../support/loop/storage.ts";
import { openLoopPool } from "../../support/loop/store.ts";

const limits = { fileMs: 30_000, statusMs: 30_000, toolMs: 30_000, copyMs: 60_000 };
process.env["PATH"] = `${LOOP_BIN}:${process.env["PATH"]}`;
t.setTimeout(120_000);

await t.test("an import in place", { skip: loopSkipReason(), timeout: 120_000 }, async (t) => {
  const storage = LoopStorage.create();
  t.teardown(() => storage.remove());
  const row = { id: randomUUID(), name: "thin", kind: "lvm-thin", shared: false, createdAtMs: 0, revision: 1 };
  const pool = await openLoopPool(storage, "a", row, { nodeId: "a", mayInitialise: true, limits });
  await pool.list();
  // Like `zfs set`, it needs the device.
  const { foreign } = (pool as unknown as { devices: Devices }).devices.store;
  foreign!.keep = (device) => access(locate(device));
  const locate = (device: string): string => storage.locate("a", "devices", device);
  const listDisks = (vm: string): string[] => [`${vm}-data`, `${vm}-boot`];
  /** Returns the path of its boot disk. */
  const importAndStart = async (vm: string): Promise<string> => {
    for (const name of listDisks(vm)) {
      await writeFile(locate(name), Buffer.alloc(MIB, "original"));
      await pool.adoption!.adopt(name, { original: name, sizeBytes: MIB, taskId: vm }, { confirm: null });
    }
    const holder = { owner: vm, generation: 1 };
    await pool.attach(`${vm}-data`, { format: "raw", exclusive: true, holder });
    return formatDiskAddress(await pool.attach(`${vm}-boot`, { format: "raw", exclusive: true, holder }));
  };
  /** Says for each disk whether it has its old name afterwards. */
  const deleteVm = async (vm: string): Promise<boolean[]> => {
    for (const name of listDisks(vm)) await pool.delete(name);
    return listDisks(vm).map((name) => existsSync(locate(name)));
  };

  {
    await using guest = await open(await importAndStart("unbootable"), "rs+");
    await guest.read();
    await t.rejects(pool.delete("unbootable-boot"), /in use/);
  }
  t.same(await deleteVm("unbootable"), [true, true], "is undone after a start that wrote nothing");

  await writeFile(await importAndStart("used"), "written!", { flag: "rs+" });
  t.same(await deleteVm("used"), [false, false], "is final for all disks after the first write to one");

  await writeFile(await importAndStart("late"), "written!", { flag: "rs+" });
  for (const name of listDisks("late")) await rename(storage.listFiles("a").get(name)!, locate(name));
  t.same(await deleteVm("late"), [true, true], "can still be undone by hand, as the guide says");
  t.equal((await readFile(locate("late-boot"))).toString("latin1", 0, 16), "written!original");
});
