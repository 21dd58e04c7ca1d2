/** Stored messages and error codes. Their wording is checked by the golden transcripts. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { listErrorSites } from "../../scripts/docs/error-codes.ts";
import { formatList } from "../../src/base/text/words.ts";
import { formatText, MESSAGES } from "../../src/model/messages/format.ts";
import { joinMessages, listNames, msg, quote, truncateText } from "../../src/model/messages/message.ts";
import { listProse } from "../support/messages.ts";

const SRC = join(import.meta.dirname, "../../src");
const read = (pattern: string): string[] => globSync(join(SRC, pattern)).map((path) => readFileSync(path, "utf8"));

t.test("nested messages and lists of them are formatted first", async (t) => {
  const why = msg("gave-up", { why: quote("no disk"), failures: 1 });
  t.equal(formatText(joinMessages([why, "as given"], "; ")), `${MESSAGES["gave-up"]({ why: "no disk", failures: 1 })}; as given`);
  t.equal(formatText(null), "");
});

t.test("a list stores only the names that it shows", async (t) => {
  for (const count of [0, 4, 5, 6, 1_000]) {
    const names = Array.from({ length: count }, (_, i) => `vm${i}`);
    t.equal(formatText(listNames(names)), formatList(names));
    t.ok(JSON.stringify(listNames(names)).length < 100);
  }
});

t.test("truncation reaches nested values", async (t) => {
  t.same(
    truncateText(msg("start-failed", { detail: quote("x".repeat(50)) }), 20),
    msg("start-failed", { detail: quote(`${"x".repeat(20)}…`) }),
  );
});

t.test("every message code is declared once, and is used", async (t) => {
  const declared = read("model/messages/*.ts").flatMap((text) =>
    [...(text.split("_MESSAGES = {")[1] ?? "").matchAll(/^ {2}"?([a-z-]+)"?: \(/gm)].map(([, code = ""]) => code),
  );
  t.same(declared.toSorted(), Object.keys(MESSAGES).toSorted());
  const sources = read("{state,model}/**/*.ts")
    .join("\n")
    .replaceAll(/^ {2}"[a-z-]+": \(.*$/gm, "");
  // These are completed with a job's state, or with the cause of a thaw.
  t.same(
    Object.keys(MESSAGES).filter((code) => !/^(job|thawed)-/.test(code) && !sources.includes(`"${code}"`)),
    [],
  );
});

t.test("text that an applier has composed is found, except under the key for errors", async (t) => {
  t.same([...listProse({ error: { hint: "try again" }, values: { $errorText: "not now" } }, "tasks")], [["tasks.error.hint", "try again"]]);
});

t.test("every error code is a literal in kebab case, so that the reference lists it", async (t) => {
  t.same(listErrorSites('throw denied("no-role", `${user} has ${list({ a })} roles`);'), [
    { kind: "denied", code: "no-role", message: "… has … roles" },
  ]);
  const sources = read("**/*.{ts,tsx}");
  t.same(
    sources.flatMap(listErrorSites).filter(({ code }) => !/^[a-z][a-z0-9]*(-[a-z0-9]+)*$/.test(code)),
    [],
  );
  t.same(
    sources.flatMap(
      (text) => text.match(/(?<![\w.]|function )(?:precondition|conflict|denied|exhausted|unavailable|wrongNode)\(\s*[^"\s].*/g) ?? [],
    ),
    [],
  );
});
