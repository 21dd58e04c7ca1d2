/** Which parts of the data directory other users can reach after the agent has started. */
import { chmod, readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { setDataDirPermissions } from "../../src/daemon/host/data-directory.ts";

const data = t.testdir({ ceph: {}, disks: {}, iscsi: {}, staging: {}, state: {}, volumes: {} });
const names = (await readdir(data)).toSorted();
for (const name of names) await chmod(join(data, name), 0o755);
await setDataDirPermissions(data);
const modes = await Promise.all(names.map(async (name) => (await stat(join(data, name))).mode));
t.same(
  names.filter((_, index) => (modes[index]! & 0o077) !== 0),
  ["ceph", "disks", "staging", "volumes"],
);
