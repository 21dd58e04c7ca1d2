/** Cases of form-cases.ts. They need the running VM guest on n1. */
import type { Case } from "../support/web/form-case.ts";

export const VOLUME_CASES: Record<string, Case> = {
  createVolume: {
    at: "/volumes",
    press: ["Create volume"],
    wrong: ["size", "much"],
    fill: { name: "logs", size: "2", pool: "default", node: "n1" },
    would: /logs/,
  },
  "actionForm ResizeVolume": {
    at: "/volumes",
    press: ["Actions for logs", "Resize"],
    row: "logs",
    wrong: ["size", "1"],
    fill: { size: "3" },
    would: /logs/,
  },
  cloneVolume: { at: "/volumes", press: ["Actions for logs", "Clone"], row: "logs", fill: { name: "twin" }, would: /twin/ },
  "actionForm SetVolume": {
    at: "/volumes",
    press: ["Actions for twin", "Rename"],
    row: "twin",
    fill: { name: "spare" },
    would: /spare/,
  },
  "actionForm AcceptVolumeFile": { at: "/volumes", press: ["Actions for spare", "Accept file"], row: "spare", would: /spare/ },
  "actionForm AttachVolume": { at: "/volumes", press: ["Actions for logs", "Attach"], row: "logs", fill: { vm: "guest" }, would: /guest/ },
  "actionForm DetachVolume": { at: "/volumes", press: ["Actions for logs", "Detach"], row: "logs", would: /guest/ },
  "actionForm DeleteVolume": { at: "/volumes", press: ["Actions for spare", "Delete"], row: "spare", would: /spare/, shows: "in trash" },
  undeleteVolume: { at: "/volumes", press: ["Actions for spare", "Restore"], row: "spare", would: /spare/ },
  "actionForm SuspendVm": { at: "/vms/guest", press: ["More", "Suspend to disk"], would: /guest/ },
};
