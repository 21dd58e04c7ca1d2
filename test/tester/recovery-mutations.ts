/** One mutation for each property of a review (procedures/review.ts). */
import type { Mutation } from "./mutations.ts";

const COMPARE = "model/recovery/compare.ts";

export const RECOVERY_MUTATIONS: Readonly<Record<string, Mutation>> = {
  "every controller runs during a review": {
    edits: [["cluster/controller.ts", 'this.#controller.duringReview === "waits" &&', "!MUTATED && $&"]],
    causes: "recovery",
    script: "schedule-during-a-review.txt",
  },
  "a VM starts although its disk has a newer file": {
    edits: [[COMPARE, '!isThere || hasOther("file")', "!MUTATED && ($&)"]],
    causes: "wrong data",
    script: "rollback-after-a-state-backup.txt",
  },
  "a restored state decides whether a VM runs": {
    edits: [[COMPARE, "own.power !== record.power &&", "!MUTATED && $&"]],
    causes: "booted unasked",
    script: "stopped-after-a-state-backup.txt",
  },
  "what is taken over lands in the default vdc": {
    edits: [["model/recovery/take-over.ts", "      vdc,\n      pool:", 'vdc: MUTATED ? "default" : vdc, pool:']],
    causes: "not taken over",
    script: "volume-moved-after-a-state-backup.txt",
  },
  "a restored state counts VMs on from where it was": {
    edits: [["state/cluster/recovered-rows.ts", "(generation - cluster.generation) * VM_NUMBERS_PER_GENERATION", "(MUTATED ? 0 : $&)"]],
    causes: "identity",
    script: "vm-number-after-a-state-restore.txt",
  },
};
