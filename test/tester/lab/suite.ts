/** The random tester's share of the long tier: one fixed script, on each kind of shared pool. */
import t from "tap";
import { loopSkipReason } from "../../support/loop/storage.ts";
import { cephMissing } from "../../support/real/ceph.ts";
import { labSkipReason } from "../../support/real/lab.ts";
import { formatOutcome, type Outcome, readScript, replay } from "../tester.ts";
import { openLab, type SharedPool } from "./testbed.ts";

export function describeOutcome(outcome: Outcome): object {
  return { script: formatOutcome(outcome), transcript: outcome.transcript.slice(-200).join("\n") };
}

export async function getSkipReason(shared: SharedPool): Promise<string | false> {
  const reasons: Record<SharedPool, string | false> = { dir: false, ceph: cephMissing, cluster: cephMissing, block: loopSkipReason() };
  return reasons[shared] || (await labSkipReason());
}

export async function testLab(shared: SharedPool, skip: string | false = false): Promise<void> {
  const options = { skip: skip || (await getSkipReason(shared)) };
  await t.test("every kind of copy and move keeps what real guests have written", options, async (t) => {
    const { seed, script } = readScript(new URL("tour.txt", import.meta.url));
    const outcome = await replay(openLab(shared), seed, script);
    const tour = outcome.transcript.slice(
      0,
      outcome.transcript.findIndex((line) => line.endsWith(" repair")),
    );
    t.equal(outcome.violation, null, "no promise is broken", describeOutcome(outcome));
    const failed = tour.findIndex((line) => /\[exit \d+\]$/.test(line));
    // The cause is usually in the events before the failure.
    t.equal(tour[failed], undefined, "no command fails", {
      transcript: tour
        .slice(0, failed + 20)
        .slice(-200)
        .join("\n"),
    });
  });
}
