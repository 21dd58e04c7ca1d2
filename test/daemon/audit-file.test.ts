/** A node's notes for the audit log: readable by root only, and never larger than two halves. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { silentLogger } from "../../src/base/log.ts";
import { AuditFile } from "../../src/daemon/audit-file.ts";

const entry = (atMs: number, changes: object = {}) => ({
  atMs,
  actor: "user:ann",
  from: "10.0.0.9",
  action: "Login",
  subject: "ann",
  done: "done",
  refused: "",
  ...changes,
});

t.test("entries are read back in order, even by a later process", async (t) => {
  const path = join(t.testdir(), "audit", "notes.log");
  const file = new AuditFile(path, { log: silentLogger });
  file.add(entry(1));
  file.add(entry(2));
  t.same(await file.read(), [entry(1), entry(2)]);
  t.equal(statSync(path).mode & 0o777, 0o600);
  t.same(await new AuditFile(path, { log: silentLogger }).read(), [entry(1), entry(2)]);
});

t.test("a line that a crash has cut off does not swallow the next entry", async (t) => {
  const file = new AuditFile(join(t.testdir({ "notes.log": '{"atMs":1,"act' }), "notes.log"), { log: silentLogger });
  file.add(entry(2));
  t.same(await file.read(), [entry(2)]);
});

t.test("a log that cannot be read does not pass for an empty one", async (t) => {
  await t.rejects(new AuditFile(join(t.testdir({ "notes.log": {} }), "notes.log"), { log: silentLogger }).read(), /EISDIR/);
});

t.test("a caller that is refused repeatedly is logged once a minute, and the file is bounded", async (t) => {
  const folder = t.testdir();
  const file = new AuditFile(join(folder, "notes.log"), { log: silentLogger, maxBytes: 1_000 });
  for (let i = 0; i < 100; i++) file.add(entry(i, { refused: "incorrect username or password", done: "" }));
  t.equal((await file.read()).length, 1);
  file.add(entry(60_000, { refused: "incorrect username or password", done: "" }));
  t.equal((await file.read()).length, 2);
  for (let i = 0; i < 100; i++) {
    file.add(entry(100_000 + i));
    await file.read();
  }
  t.same(readdirSync(folder).toSorted(), ["notes.log", "notes.log.1", "notes.log.refused"]);
  t.ok(readdirSync(folder).every((name) => statSync(join(folder, name)).size < 1_500));
  t.match((await file.read()).at(-1), { atMs: 100_099 });
});

t.test("no number of refusals evicts a login", async (t) => {
  const file = new AuditFile(join(t.testdir(), "notes.log"), { log: silentLogger, maxBytes: 1_000 });
  file.add(entry(1));
  for (let i = 2; i < 50; i++) {
    file.add(entry(i, { refused: `reason ${i}`, done: "" }));
    await file.read();
  }
  t.same((await file.read())[0], entry(1));
});
