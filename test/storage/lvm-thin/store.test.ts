/** The thin driver with a stand-in for `lvm`, whose reports are as LVM 2.03 prints them. store.emulated.test.ts has the real one. */
import { writeFile } from "node:fs/promises";
import t, { type Test } from "tap";
import { listMappings } from "../../../src/storage/block/host.ts";
import type { BlockStore } from "../../../src/storage/block/store.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { VolumeGroup } from "../../../src/storage/lvm/volume-group.ts";

const dir = t.testdir();
process.env["PATH"] = `${dir}:${process.env["PATH"]}`;
const install = (program: string, script: string): Promise<void> =>
  writeFile(`${dir}/${program}`, `#!/bin/sh\n${script}\n`, { mode: 0o755 });

/** @param images of the thin pool's data, with `x` for each that is on a missing disk */
async function openOnRaid(t: Test, segtype: string, images: string): Promise<BlockStore> {
  const toRow = (name: string, type: string, isPartial: boolean) => ({
    lv_name: name,
    segtype: type,
    lv_health_status: isPartial ? "partial" : "",
  });
  const isPartial = images.includes("x");
  const rows = [
    { ...toRow("data", "thin-pool", isPartial), zero: "zero", lv_size: "100", data_percent: "1", metadata_percent: "1" },
    toRow("[data_tmeta]", "linear", false),
    toRow("[data_tdata]", segtype, isPartial),
    ...(segtype === "linear" ? [] : images.split("")).flatMap((image, i) =>
      ["rimage", "rmeta"].map((part) => toRow(`[data_tdata_${part}_${i}]`, "linear", image === "x")),
    ),
  ];
  await install(
    "lvm",
    `case "$*" in
      lvs*) echo '${JSON.stringify({ report: [{ lv: rows }] })}';;
      lvchange*--activationmode=partial*) ;;
      lvchange*) echo "Refusing activation of partial LV pve/disk." >&2; exit 5;;
    esac`,
  );
  await install("dmsetup", "echo 0 100 thin-pool 1 1/9 1/9 - rw discard_passdown error_if_no_space - 1");
  const row = { id: t.name, name: "thin", kind: "lvm-thin", settings: { source: "pve/data" }, shared: false, createdAtMs: 0, revision: 1 };
  return ((await openPool(row, { nodeId: "a", mayInitialise: false })) as unknown as { devices: { store: BlockStore } }).devices.store;
}

for (const [segtype, images] of [
  ["raid1", "-x"],
  ["raid5", "x--"],
  ["raid6", "x--x-"],
  ["raid10", "-xx-"],
  ["raid10", "x-x--x"],
] as const)
  await t.test(`${segtype} with the images ${images} is degraded, and its volumes can be used`, async (t) => {
    const store = await openOnRaid(t, segtype, images);
    t.match(await store.check(), { warnings: [{ what: /RAID below thin pool pve\/data is degraded/ }] });
    await t.resolves(store.activate("disk"));
  });

for (const [segtype, images] of [
  ["raid1", "xx"],
  ["raid5", "x-x"],
  ["raid10", "--xx"],
  ["raid10", "x-x--"],
  ["raid0_meta", "-x"],
  ["linear", "x"],
] as const)
  await t.test(`${segtype} with the images ${images} is unusable`, async (t) => {
    const store = await openOnRaid(t, segtype, images);
    await t.rejects(store.check(), /on missing disks/);
    await t.rejects(store.activate("disk"), /on missing disks/);
  });

await t.test("a missing disk does not hide that the thin pool has failed", async (t) => {
  const store = await openOnRaid(t, "raid1", "-x");
  await install("dmsetup", "echo 0 100 thin-pool Fail");
  await t.rejects(store.check(), /as failed/);
});

await t.test("an activation is not killed after the two minutes that a report gets", async (t) => {
  const store = await openOnRaid(t, "raid1", "--");
  await install("lvm", "true");
  const timers = t.capture(globalThis, "setTimeout", setTimeout);
  const readLimitsMs = (): unknown[] => timers().map(({ args }) => args[1]);
  await store.activate("disk");
  t.same(readLimitsMs(), [24 * 3_600_000]);
  await new VolumeGroup("pve", { changeTimeoutMs: 1 }).run("lvs");
  t.same(readLimitsMs(), [120_000]);
});

await t.test("a mapping of another pool that is removed during a listing does not fail it", async (t) => {
  const fail = (why: string): string => `{ echo "${why}" >&2; echo "Command failed." >&2; exit 1; }`;
  await install("dmsetup", `mkdir ${dir}/listed 2>/dev/null && ${fail("Device does not exist.")}; echo kept 1`);
  t.same(await listMappings(), new Map([["kept", true]]));
  await install("dmsetup", fail("Failure to communicate with kernel device-mapper driver."));
  await t.rejects(listMappings(), /Failure to communicate/, "another failure is reported with its cause");
});
