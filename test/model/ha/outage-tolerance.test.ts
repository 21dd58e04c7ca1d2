import t from "tap";
import { formatDurationExact } from "../../../src/base/units.ts";
import { computeOutageTolerance } from "../../../src/model/ha/timing.ts";
import { defaultSettings, SETTING_PROFILES, type Settings } from "../../../src/model/settings.ts";
import { readGuide } from "../../support/guide.ts";

const compute = (changes: Partial<Settings>, electionMs = 2_000): number[] => {
  const { uninterruptedMs, oneNodeMs, allNodesMs } = computeOutageTolerance({ ...defaultSettings(), ...changes }, electionMs);
  return [uninterruptedMs, oneNodeMs, allNodesMs];
};

t.test("the outages that VMs survive follow from the settings", async (t) => {
  // (1,000 − 200) / 2;  4,250 − 500 − 750;  4,000 − 500 − 500 − 500 − 750 − 2,000 + 3,900,000
  t.strictSame(compute({}), [400, 3_000, 3_899_750]);
  t.equal(compute({ "ha.waitMs": 60_000 })[1], 63_000);
  t.strictSame(compute({ "ha.onQuorumLoss": "kill" }), [400, 400, 400]);
  // 60,000 − 4,250;  but 5,000 − 500 − 750 if the node is powered off first
  t.equal(compute({ "ha.claimMs": 60_000 })[0], 55_750);
  t.strictSame(compute({ "ha.claimMs": 60_000, "ha.fence": "first" }).slice(0, 2), [3_750, 3_750]);
});

t.test("the documentation has the limits of every profile", async (t) => {
  const page = readGuide("ha").split("\n");
  for (const [name, { values }] of Object.entries(SETTING_PROFILES)) {
    const cells = compute(values, name === "aggressive" ? 1_000 : 2_000).map((ms) => formatDurationExact(ms));
    t.match(
      page.find((line) => line.startsWith(`| \`${name}\` |`)),
      `| ${cells.join(" | ")} |`,
    );
  }
});
