/** The contract of `DiskBackups`, as a part of the driver suite. What the exports contain is tested in test/agent/capture. */
import type { Test } from "tap";
import type { BackupDisk } from "../../src/hypervisor/backups.ts";
import type { DomainSpec, Session } from "../../src/hypervisor/driver.ts";

/** @param spec a running domain with one disk */
export async function checkBackups(t: Test, session: Session, spec: DomainSpec): Promise<void> {
  const { target, source } = spec.disks[0]!;
  const disks: BackupDisk[] = [{ target, source, scratchPath: "path" in source ? `${source.path}.scratch` : null, bitmap: null }];
  t.match(await session.inspectDisks(spec, [...disks, { target: "vdz", source }]), { length: 1, 0: { target, isInSource: true } });

  t.equal(await session.currentBackup(spec), null);
  const first = await session.beginBackup(spec, disks);
  t.equal(first.locations.length, 1);
  await t.rejects(session.beginBackup(spec, disks), /another backup/);
  t.equal(await session.currentBackup(spec), first.id);
  await session.grow(spec, { target, sizeBytes: 4 * 2 ** 20 });
  t.equal(await session.currentBackup(spec), null, "a resize ends it");

  const second = await session.beginBackup(spec, disks);
  await session.endBackup(spec, first.id);
  t.equal(await session.currentBackup(spec), second.id, "only the named backup is ended");
  await session.endBackup(spec, second.id);
  t.equal(await session.currentBackup(spec), null);

  const stoppedBy = async (): Promise<unknown> => (await session.state(spec))?.stoppedBy;
  await session.pauseForCapture(spec);
  t.equal(await stoppedBy(), "capture");
  await session.pause(spec);
  t.equal(await stoppedBy(), undefined, "a user takes over the pause");
  await session.pauseForCapture(spec);
  t.equal(await stoppedBy(), undefined, "but a capture does not");
  await session.resume(spec);

  const last = await session.beginBackup(spec, disks);
  await session.destroy(spec);
  t.equal(await session.currentBackup(spec), null);
  await session.endBackup(spec, last.id);
}
