// @lane background
import t from "tap";
import { runServiceFaults } from "./faults.ts";

const first = Number(process.env["ROOST_SEED"] ?? 100);

t.setTimeout(1_800_000);
t.test(`a service never exceeds its maximum, and converges (seeds from ${first})`, async (t) => {
  for (let seed = first; seed < first + 100; seed++) await t.resolves(runServiceFaults(seed), `seed ${seed}`);
});
