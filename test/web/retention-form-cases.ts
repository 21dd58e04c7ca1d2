/** Cases of form-cases.ts. They need the backup that its case `deleteBackup` has put in the trash, and the snapshot `clean`. */
import type { State } from "../../src/state/state.ts";
import type { Case } from "../support/web/form-case.ts";
import { listReachablePlaces } from "../../src/model/recovery/places.ts";
import { toPlaceKey } from "../../src/model/recovery/review.ts";

const BACKUP = "b0b0b0b0b0b1";

export function listRetentionCases(state: State, run: (line: string) => Promise<void>): Record<string, Case> {
  return {
    undeleteBackup: { at: "/trash", press: [`Undelete backup ${BACKUP}`], would: new RegExp(BACKUP) },
    "deleteBackup in the trash": {
      before: () => run(`roost backup delete ${BACKUP} --yes`),
      at: "/trash",
      press: [`Delete backup ${BACKUP}`],
      would: /permanently/,
    },
    undeleteSnapshot: {
      async before() {
        const row = [...state.snapshots.values()].find(({ name }) => name === "clean")!;
        state.write({ table: "snapshots", key: row.id, row: { ...row, inTrash: true, expiredAtMs: row.createdAtMs } });
      },
      at: "/trash",
      row: "clean",
      press: ["More", "Undelete clean"],
      would: /clean/,
    },
    finishRecovery: {
      async before() {
        const row = { cause: "recovery", beganAtMs: 0, revision: state.index, firstVmNumber: 1 } as const;
        const searched = listReachablePlaces(state).map(toPlaceKey);
        state.write({ table: "review", key: "self", row: { ...row, searched } });
      },
      at: "/recovery",
      press: ["Finish review"],
      would: /review/,
    },
    releaseDeletionHold: {
      async before() {
        const deletionHold = { cause: { kind: "recovery" }, atMs: 0, sinceMs: 0, renewedMs: 0, usedBytes: {} } as const;
        state.write({ table: "cluster", key: "self", row: { ...state.cluster!, deletionHold } });
      },
      at: "/trash",
      press: ["Release hold"],
      would: /hold/,
    },
  };
}
