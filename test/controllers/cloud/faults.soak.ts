/** Clouds and vSphere under random faults. */
// @lane background
import t from "tap";
import { runCloudFaults, runHypervisorFaults } from "./faults.ts";

const first = Number(process.env["ROOST_SEED"] ?? 2);

t.setTimeout(600_000);
t.comment(`from seed ${first}`);
for (let seed = first; seed < first + 12; seed++) await t.test(`seed ${seed}`, (t) => runCloudFaults(t, seed, 600));
for (let seed = first; seed < first + 3; seed++) await t.test(`vSphere, seed ${seed}`, (t) => runHypervisorFaults(t, seed, 400));
