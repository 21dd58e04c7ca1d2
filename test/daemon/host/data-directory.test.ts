/** A data folder whose disk is missing is never taken for that of a new host. */
import { chmod, chown, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { asRoostError } from "../../../src/base/errors.ts";
import { createLogger } from "../../../src/base/log.ts";
import type { Identity } from "../../../src/cluster/joining/identity.ts";
import { markHost, findMountPoint, requireDataDirPresent, requireDataDirTrusted } from "../../../src/daemon/host/data-directory.ts";

const log = createLogger({ level: "error", nowMs: () => 0, write: () => {} });
const identity = { name: "n1", clusterId: "c1" } as Identity;
const refusal = (call: Promise<unknown>): Promise<string | null> =>
  call.then(
    () => null,
    (thrown: unknown) => `${asRoostError(thrown).message} | ${asRoostError(thrown).hint ?? ""}`,
  );

t.test("the mount point that a path is on", (t) => {
  const mounted = ["/", "/var", "/var/lib/roost", "/var/lib/roost2", "/proc"];
  t.equal(findMountPoint("/var/lib/roost", mounted), "/var/lib/roost");
  t.equal(findMountPoint("/var/lib/roost/state", mounted), "/var/lib/roost");
  t.equal(findMountPoint("/var/lib/roost-old", mounted), "/var");
  t.equal(findMountPoint("/srv/x", mounted), "/");
  t.end();
});

t.test("a host remembers its node", async (t) => {
  const etc = await mkdtemp(join(tmpdir(), "roost-etc-"));
  // Another file system than the host's own on every Linux.
  const disk = await mkdtemp("/dev/shm/roost-disk-");
  t.teardown(() => Promise.all([etc, disk].map((path) => rm(path, { recursive: true, force: true }))));
  const env = { ROOST_ETC: etc };
  const data = join(disk, "roost");
  t.equal(await refusal(requireDataDirPresent(data, env, { anew: false })), null, "a new host");
  await mkdir(data);
  await markHost(data, identity, env, log);
  t.match(
    await refusal(requireDataDirPresent(data, env, { anew: false })),
    /node n1 of cluster c1; the wrong disk may be mounted at \/dev\/shm/,
  );
  t.equal(await refusal(requireDataDirPresent(data, env, { anew: true })), null, "the disk is there, and a join says what is meant");
  const [file = ""] = await readdir(join(etc, "nodes"));
  const path = join(etc, "nodes", file);

  // The same disk, not mounted: a mount point that is none.
  await writeFile(path, (await readFile(path, "utf8")).replace('"/dev/shm"', '"/mnt/gone"'));
  for (const anew of [false, true])
    t.match(
      await refusal(requireDataDirPresent(data, env, { anew })),
      /nothing is mounted at \/mnt\/gone \| run `mount \/mnt\/gone` .* `rm .*` and try again/,
    );
  // A folder on the host's own file system that was moved away.
  await writeFile(path, (await readFile(path, "utf8")).replace('"/mnt/gone"', '"/"'));
  t.match(
    await refusal(requireDataDirPresent(data, env, { anew: false })),
    /cluster c1 \| restore the directory, or pass its new location with `--data`; .* `rm .*`/,
  );
  t.equal(await refusal(requireDataDirPresent(data, env, { anew: true })), null, "a join says what is meant");
  await writeFile(path, "{");
  t.match(await refusal(requireDataDirPresent(data, env, { anew: false })), /is damaged/);
  await rm(path);
  t.equal(await refusal(requireDataDirPresent(data, env, { anew: false })), null, "as the hint says");
});

t.test("a directory in which another user could plant a config file is refused", async (t) => {
  const data = t.testdir();
  t.equal(await refusal(requireDataDirTrusted(join(data, "new"))), null);
  await chmod(data, 0o711);
  t.equal(await refusal(requireDataDirTrusted(data)), null);
  await chmod(data, 0o1777);
  t.match(await refusal(requireDataDirTrusted(data)), /other users can change the data directory .*chmod go-w/);
  await chmod(data, 0o700);
  if (process.getuid?.() !== 0) return;
  await chown(data, 65_534, 65_534);
  t.match(await refusal(requireDataDirTrusted(data)), /other users can change the data directory .*chown/);
});
