/** A file that cannot be read must not pass for a missing one. The tests use a loop of links, which stops root too. */
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { currentContext } from "../../src/cli/client/context.ts";
import { createProcessIo } from "../../src/cli/main.ts";
import type { Io } from "../../src/cli/io.ts";
import { createFile } from "../../src/cli/process-io.ts";

t.test("a command does not go to the local cluster because the chosen context is unreadable", async (t) => {
  const dir = t.testdir({ loop: t.fixture("symlink", "loop") });
  const reading = (name: string): Io => ({ env: { HOME: dir }, readFile: () => readFile(join(dir, name), "utf8") }) as unknown as Io;
  t.equal(await currentContext(reading("missing")), null);
  await t.rejects(currentContext(reading("loop")), /cannot read .*current: ELOOP/);
});

t.test("an unreadable file is not overwritten", async (t) => {
  await t.rejects(createFile(join(t.testdir({ loop: t.fixture("symlink", "loop") }), "loop")), /cannot write .*ELOOP/);
});

t.test("a new file that is not committed leaves nothing behind", async (t) => {
  const dir = t.testdir();
  for (const name of ["given-up", "kept"]) {
    await using file = await createFile(join(dir, name));
    await file.write(Buffer.from("secret"));
    if (name === "kept") await file.commit();
  }
  t.same(await readdir(dir), ["kept"]);
});

t.test("a context is saved behind its link, and never through a link that waits under the temporary name", async (t) => {
  const partial = `real.${process.pid}.partial`;
  const dir = t.testdir({ real: "old", other: "kept", link: t.fixture("symlink", "real"), [partial]: t.fixture("symlink", "other") });
  await createProcessIo(new AbortController().signal).writeFile(join(dir, "link"), "new");
  t.same(await Promise.all(["real", "other"].map((name) => readFile(join(dir, name), "utf8"))), ["new", "kept"]);
});
