import t from "tap";
import { parseFiles } from "../../src/api/import/files.ts";
import type { CallContext } from "../../src/api/context.ts";
import { EXPRESSION, LABELS, redact, redactLog, redactWithPseudonyms, SENTENCE } from "../../src/model/export/redact.ts";

t.test("sentences and logs keep nothing that they quote", (t) => {
  const cases = {
    'the console did not print "SECRET" within 5m; its last console line was "a \\"SECRET\\" b"': "the console did not print [redacted]",
    'pool "SECRET" not found': "pool [redacted] not found",
    'it printed "a", and then "a SECRET that was cut o': "it printed [redacted], and then [redacted]",
    "the VM's node printed 'it's SECRET' twice": "the VM's node printed [redacted] twice",
    'n1: requirement (label.rack) = ("SECRET") is not met': "n1: requirement [redacted]",
    "requirement label.pin = 739104 is not met": "requirement [redacted]",
  };
  for (const [text, expected] of Object.entries(cases)) {
    t.equal(redact(text, SENTENCE), expected);
    t.equal(redactLog(`${text}\nnext line\n`), `${expected}\nnext line\n`);
  }
  t.end();
});

t.test("a number that is compared with a label is a label's value", (t) => {
  const row = { requirements: "label.pin = 739104 & label.gpus > 2 & cpus > 1", labels: { pin: "739104", gpus: "4" } };
  const rules = { requirements: EXPRESSION, labels: LABELS };
  t.equal(redact(row, rules).requirements, 'label.pin = "[redacted]" & label.gpus > "[redacted]" & cpus > 1');
  t.same(
    redactWithPseudonyms((redactPart) => redactPart(row, rules)),
    { requirements: 'label.pin = "value-3" & label.gpus > 2 & cpus > 1', labels: { pin: "value-3", gpus: "4" } },
  );
  t.end();
});

t.test("an object or bytes without a rule are dropped whole", (t) => {
  const value = { map: { SECRET: "x" }, bytes: new Uint8Array([1]), limits: { iops: 5 } };
  t.strictSame(redact(value, {}), { map: {}, bytes: new Uint8Array(), limits: { iops: 5 } });
  t.end();
});

t.test("an import is not named after the path of its URL", (t) => {
  const context = { newId: () => "id" } as CallContext;
  const file = { name: "", source: "https://example.org/s/SECRET", checksum: "", disk: "", directory: "", head: Buffer.alloc(0) };
  t.equal(parseFiles(context, [file])[0]?.name, "the file from example.org");
  t.end();
});
