/** What real clients of a real cluster are told fits one order, whatever happens to its nodes; and the judge would see it if not. */
import { join } from "node:path";
import { rm } from "node:fs/promises";
import t from "tap";
import { Lab } from "../../scripts/lab/lab.ts";
import { consistencyLab, runConsistency } from "../support/checkers/consistency.ts";
import { labSkipReason } from "../support/real/lab.ts";

const MAX_STALE_RUNS = 15;

export async function testLinearizability({ seconds, nodes }: { seconds: number; nodes: number }): Promise<void> {
  const seed = Number(process.env["ROOST_SEED"] ?? 1);
  console.log(`# seed ${seed}`);
  t.setTimeout((seconds + 240) * 1_000);
  await t.test(`${nodes} nodes`, { skip: await labSkipReason() }, async (t) => {
    const base = join("/tmp", `roost-e2e-linear-${process.pid}`);
    t.teardown(async () => {
      await Lab.downAt(base);
      await rm(base, { recursive: true, force: true });
    });
    const lab = await consistencyLab(base, nodes);
    const say = (line: string): void => t.comment(line);

    await t.test(`${seconds} s of faults`, async (t) => {
      const result = await runConsistency(lab, { seed, seconds, faults: true, staleReads: false, log: say });
      t.comment(`${result.done} operations, ${result.unknown} with an unknown end, ${result.faults.length} faults`);
      t.ok(result.done > seconds * 10, "clients were served");
      t.ok(result.faults.length > seconds / 10, "things broke");
      t.same(result.verdict, { ok: true, bad: null });
    });

    await t.test("stale reads that call themselves linearizable are found", async (t) => {
      // A read is stale only if it happens to overtake replication, so one short run may not contain any.
      let isFound = false;
      for (let run = 0; run < MAX_STALE_RUNS && !isFound; run++) {
        const { verdict, done } = await runConsistency(lab, { seed: seed + run, seconds: 4, faults: false, staleReads: true, log: say });
        t.ok(done > 40);
        isFound = !verdict.ok;
      }
      t.ok(isFound);
    });
  });
}
