/** The file with another version of roost, as an upgrade gets it. */
import { chmod, mkdir, mkdtemp, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { openProgramFile } from "../../../src/daemon/upgrade/program-file.ts";
import { runUnconfined } from "../../support/real/programs.ts";

const LIMITS = { timeoutMs: 60_000 };

t.test("apt-get accepts a package that came from another node", async (t) => {
  const folder = await mkdtemp(join(tmpdir(), "roost-program-file-"));
  t.teardown(() => rm(folder, { recursive: true }));
  const contents = join(folder, "contents");
  await mkdir(join(contents, "DEBIAN"), { recursive: true });
  await mkdir(join(contents, "usr/bin"), { recursive: true });
  const control = "Package: roost-of-a-test\nVersion: 9\nArchitecture: all\nMaintainer: roost\nDescription: for a test\n";
  await writeFile(join(contents, "DEBIAN/control"), control);
  const program = join(contents, "usr/bin/roost");
  await writeFile(program, `#!/bin/sh\necho '{"version": "9.0.0", "commit": "abc", "level": 9}'\n`);
  await chmod(program, 0o755);
  await runUnconfined("dpkg-deb", ["--build", contents, join(folder, "built.deb")], LIMITS);
  // Files that come from another node have their checksum as their name.
  const sent = join(folder, "0123abcd");
  await rename(join(folder, "built.deb"), sent);

  await using file = await openProgramFile(sent, folder);
  t.match(file, { text: "9.0.0 (abc)", level: 9 });
  const { stdout } = await runUnconfined("apt-get", ["install", "--simulate", file.package ?? sent], LIMITS);
  t.match(stdout, /^Inst roost-of-a-test/m);
});
