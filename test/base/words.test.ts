import t from "tap";
import { formatCauses } from "../../src/base/text/words.ts";

t.test("each cause is said once, with its nodes", (t) => {
  const causes = ["full", "fenced", "full", "slow"].map((cause, i) => ({ node: `n${i + 1}`, cause }));
  t.equal(formatCauses(causes), "n1, n3: full; n2: fenced; n4: slow");
  t.equal(formatCauses(causes, 1), "n1, n3: full; and 2 other causes");
  t.equal(formatCauses([]), "");
  t.end();
});
