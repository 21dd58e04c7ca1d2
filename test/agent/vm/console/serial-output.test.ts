/** What readers of a serial console get from the log on the disk, while the guest prints and its log is shortened. */
import { appendFile, mkdtemp, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import t from "tap";
import { appendMigratedOutput, BACKLOG_BYTES, readBacklog, streamSerialOutput } from "../../../../src/agent/vm/console/serial-output.ts";
import { rotateFile } from "../../../../src/base/files/truncate.ts";

type Test = Pick<typeof t, "teardown">;

async function logPath(test: Test): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), "roost-serial-"));
  test.teardown(() => rm(folder, { recursive: true, force: true }));
  return join(folder, "web-1.log");
}

/** A reader that stays. `until` resolves when it has got a text that ends so, and returns all of it. */
function reader(test: Test, path: string, after = ""): { until(end: string): Promise<string> } {
  const leave = new AbortController();
  const output = streamSerialOutput(path, { follow: true, after: Buffer.from(after) }, leave.signal);
  test.teardown(async () => {
    leave.abort();
    await output.return(undefined);
  });
  let got = "";
  return {
    async until(end) {
      while (!got.endsWith(end)) {
        const next = await output.next();
        if (next.done === true) throw new Error(`ended after ${JSON.stringify(got)}`);
        got += next.value.toString();
      }
      return got;
    },
  };
}

t.test("a reader gets the earlier output, and then the live output", async (t) => {
  const path = await logPath(t);
  await writeFile(path, "one\ntwo\n");
  const first = reader(t, path);
  const second = reader(t, path);
  t.equal(await first.until("two\n"), "one\ntwo\n");
  await appendFile(path, "three\n");
  t.equal(await first.until("three\n"), "one\ntwo\nthree\n");
  t.equal(await second.until("three\n"), "one\ntwo\nthree\n", "several see the same");
});

t.test("a VM that has never printed has no log yet", async (t) => {
  const path = await logPath(t);
  const late = reader(t, path);
  const line = late.until("hello\n");
  await writeFile(path, "hello\n");
  t.equal(await line, "hello\n");
});

t.test("no output is lost or duplicated when the log is rotated or truncated", async (t) => {
  const path = await logPath(t);
  await writeFile(path, "old\n");
  const output = reader(t, path);
  await output.until("old\n");
  // As virtlogd does it. The guest has printed to the old file until then.
  await appendFile(path, "last\n");
  await rename(path, `${path}.0`);
  await writeFile(path, "new\n");
  t.equal(await output.until("new\n"), "old\nlast\nnew\n");
  // As the agent does it where there is no virtlogd.
  await appendFile(path, "x".repeat(100));
  await output.until("x".repeat(100));
  await rotateFile(path, 10);
  await appendFile(path, "y\n");
  t.equal(await output.until("xy\n"), `old\nlast\nnew\n${"x".repeat(100)}y\n`);
});

t.test("a reader starts with the last 256 KiB, at a line boundary, including the rotated file", async (t) => {
  const path = await logPath(t);
  const lines = Array.from({ length: 40_000 }, (_, i) => `line ${String(i).padStart(5, "0")}\n`);
  await writeFile(`${path}.0`, lines.slice(0, 30_000).join(""));
  await writeFile(path, lines.slice(30_000).join(""));
  const last = (await readBacklog(path)).toString();
  t.ok(last.length <= BACKLOG_BYTES && last.length > BACKLOG_BYTES - 12, `${last.length} bytes`);
  t.ok(lines.join("").endsWith(last));
  t.match(last, /^line \d{5}\n/);
});

t.test("a reader that reconnects resumes after the last bytes that it received", async (t) => {
  const path = await logPath(t);
  await writeFile(path, "one\ntwo\nthree\n");
  t.equal(await reader(t, path, "e\ntwo\n").until("three\n"), "three\n");
  const elsewhere = await reader(t, path, "what another node's guest has printed").until("three\n");
  t.equal(elsewhere, "one\ntwo\nthree\n", "without its place it gets the last lines");
});

t.test("a VM that migrates back to a node has no duplicate output there", async (t) => {
  const a = await logPath(t);
  const b = await logPath(t);
  const c = await logPath(t);
  const read = async (path: string): Promise<string> => stripVTControlCharacters((await readBacklog(path)).toString());
  let current = a;
  let expected = "boot\n";
  await writeFile(a, expected);
  for (const [hop, target] of [b, a, b, c, a, c, b].entries()) {
    await appendMigratedOutput(target, await readBacklog(current));
    t.equal(await read(target), expected, `after migration ${hop + 1}`);
    // The guest prints nothing during one stay, and the same line during all others.
    const line = hop === 2 ? "" : "tick\n";
    await appendFile(target, line);
    [current, expected] = [target, expected + line];
  }
  const stale = await logPath(t);
  await writeFile(stale, "an earlier boot\n");
  await appendMigratedOutput(stale, await readBacklog(current));
  t.equal(await read(stale), `an earlier boot\n${expected}`);
});
