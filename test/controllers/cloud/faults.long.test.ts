// @lane background
import t from "tap";
import { runCloudFaults, runHypervisorFaults } from "./faults.ts";

t.setTimeout(600_000);
for (let seed = 3; seed < 43; seed++) await t.test(`seed ${seed}`, (t) => runCloudFaults(t, seed, 600));
for (let seed = 2; seed < 12; seed++) await t.test(`vSphere, seed ${seed}`, (t) => runHypervisorFaults(t, seed, 400));
