/** Cases of form-cases.ts. They need the stopped VM shop1. */
import type { Case } from "../support/web/form-case.ts";

export function listSnapshotCases(run: (line: string) => Promise<void>): Record<string, Case> {
  return {
    createSnapshot: {
      at: "/vms/shop1?tab=recovery",
      press: ["Create snapshot"],
      wrong: ["name", "No Name"],
      fill: { name: "clean", description: "it's $(mine)" },
      would: /snapshot/,
      shows: "Snapshot clean",
    },
    rollBack: {
      at: "/vms/shop1?tab=recovery",
      press: ["Roll back to clean"],
      would: /move the current content of disk vda/,
      shows: /Trash before-t\d+/,
    },
    createVmFromSnapshot: {
      at: "/snapshots",
      row: "it's $(mine)",
      press: ["Start a copy of clean"],
      fill: { name: "rebuilt", start: "false" },
      would: /rebuilt/,
      shows: "rebuilt",
    },
    copySnapshot: {
      at: "/snapshots",
      row: "it's $(mine)",
      press: ["More", "Copy to volume"],
      fill: { name: "old-files" },
      would: /would copy/,
      shows: "old-files",
    },
    createVolumeSnapshot: {
      at: "/snapshots",
      press: ["Create volume snapshot"],
      fill: { name: "single" },
      would: /snapshot/,
      shows: "single",
    },
    deleteSnapshot: { at: "/trash", press: ["More", "Delete snapshot before-*"], would: /before-t\d+/ },
    cloneVm: { at: "/vms/shop1", press: ["More", "Clone"], fill: { name: "twin" }, would: /twin/, shows: "twin" },
    createTemplate: {
      at: "/vms/shop1",
      press: ["More", "Create template"],
      fill: { name: "shop" },
      would: /template shop/,
      shows: "1 template",
    },
    "createService simple": {
      at: "/services",
      press: ["Create service"],
      fill: { name: "farm", source: "template shop/shop", count: "1" },
      would: /farm/,
      shows: "farm-app-1",
      after: () => run("roost service delete farm --now --yes"),
    },
    "actionForm DeleteTemplate": {
      before: () => run("roost vm delete rebuilt twin --now --yes"),
      at: "/templates",
      press: ["Delete template shop"],
      would: /shop/,
      shows: "No templates yet.",
    },
  };
}
