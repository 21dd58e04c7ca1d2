import { readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { COMPATIBILITY } from "../../src/model/volume/uses.ts";
import { MUTATIONS } from "./mutations.ts";
import { REFUSED_USES } from "./use-mutations.ts";

t.test("every mutation still applies to the source", async (t) => {
  for (const [name, { edits }] of Object.entries(MUTATIONS))
    for (const [path, before] of edits)
      t.equal(readFileSync(join(import.meta.dirname, "../../src", path), "utf8").split(before).length, 2, name);
});

t.test("each use that the table refuses has a mutation", async (t) => {
  const refused = Object.entries(COMPATIBILITY).flatMap(([held, row]) =>
    Object.entries(row).flatMap(([wanted, verdict]) => (verdict === "no" ? `${held} ${wanted}` : [])),
  );
  t.same(REFUSED_USES.map(([held, wanted]) => `${held} ${wanted}`).toSorted(), refused.toSorted());
});
