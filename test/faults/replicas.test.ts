/** One fault at each step of a sync. The long tier tries all of them. */
import t from "tap";
import { playSyncFault, SYNC_FAULTS } from "./replicas.ts";

let step = 0;
while (await playSyncFault(SYNC_FAULTS[step % SYNC_FAULTS.length]!, step)) step++;
t.ok(step > 12, `${step} steps`);
