/** The part of a driver's contract for suspending to disk, with two hypervisors that share a directory. */
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import type { DomainSpec, Session } from "../../src/hypervisor/driver.ts";

export interface SuspendHarness {
  source: Session;
  target: Session;
  /** Starts a guest at the source, and returns its spec and that of the next generation at the target. */
  running(): Promise<{ here: DomainSpec; there: DomainSpec }>;
  /** As in `MigrationHarness`. */
  lives: ((spec: DomainSpec) => Promise<{ boots: number }>) | null;
  /** A directory that both hypervisors see. */
  sharedDir?: string | undefined;
}

const options = (signal = new AbortController().signal) => ({ signal, progress: () => {} });

/** The number that the test guest has last written to its disk. */
function readCounter({ disks: [disk] }: DomainSpec): number {
  return disk?.source.kind === "file" ? readFileSync(disk.source.path).readUInt32LE(512) : 0;
}

export async function suspendContract(t: Test, harness: SuspendHarness): Promise<void> {
  const { source, target, lives } = harness;
  const dir = mkdtempSync(join(harness.sharedDir ?? tmpdir(), "images-"));
  t.teardown(() => rmSync(dir, { recursive: true, force: true }));
  const { here, there } = await harness.running();
  const path = join(dir, "memory.raw");
  const image = { path, generation: here.generation };
  writeFileSync(path, "", { mode: 0o600 });

  t.equal(await source.isSaved(here, path), false, "an empty file is not an image");
  await t.rejects(source.save(here, path, options(AbortSignal.abort())), "an aborted save fails");
  await t.rejects(source.save(here, join(dir, "missing", "memory.raw"), options()), "so does one that cannot write");
  await source.abortSave(here);
  t.equal((await source.state(here))?.state, "paused", "and the guest waits for `resume`");
  await source.resume(here);
  await lives?.(here);
  await lives?.(here);

  await source.save(here, path, options());
  await source.abortSave(here);
  await source.undefine(here);
  t.equal(await source.state(here), null, "a saved domain is gone");
  t.equal(await source.isSaved(here, path), true);
  t.equal(await source.isSaved(there, path), false, "the image belongs to one generation");
  const saved = readCounter(here);

  await target.define(there);
  await t.rejects(target.restore(there, { path, generation: 1 }), /not saved by this VM/, "an image of another generation is refused");
  await target.restore(there, image);
  t.match(await target.state(there), { state: "paused", generation: there.generation });
  await target.destroy(there);

  // A longer generation moves everything that follows the domain's name in the file.
  const later = { ...there, generation: 1_000, name: "renamed" };
  await target.define(later);
  await target.restore(later, image);
  t.match(
    (await target.list()).filter(({ state }) => state === "paused"),
    [{ generation: 1_000, name: "renamed" }],
    "a failed resume keeps the image",
  );
  t.equal(statSync(path).mode & 0o077, 0, "other users cannot read it");
  rmSync(path);
  await target.resume(later);
  if (lives !== null) {
    t.equal((await lives(later)).boots, 0, "the guest did not boot");
    t.ok(saved >= 2 && readCounter(later) > saved, `its counter continues from ${saved}`);
  }
  await target.destroy(later);
  await target.undefine(later);
  await target.undefine(there);
}
