/** Messages about services and schedules. */
import { formatCount } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";

export const SERVICE_MESSAGES = {
  "run-missed": (v: { lateMs: number }) => `a run was skipped, because it was ${formatDuration(v.lateMs)} late`,
  "scheduled-snapshot": (v: { schedule: string }) => `Schedule ${v.schedule}`,
  "run-ended": (v: { action: string; isService: boolean; targets: number; failures: number }) =>
    `${v.action} requested for ${formatCount(v.targets, v.isService ? "service" : "VM")}${v.failures > 0 ? `; ${v.failures} failed` : ""}`,
  "run-failed": (v: { target: string; why: string }) => (v.target === "" ? v.why : `${v.target}: ${v.why}`),
  "run-overlaps": () => "skipped, because an earlier run has not finished with it",
  "run-task-cancelled": () => "its task was cancelled",
  "run-interrupted": () => "the schedule was turned off before the run had reached all VMs",
  "removing-member": (v: { vm: string }) => `removing VM ${v.vm}`,
  "rolled-back": () => "rolled back",
  "member-ready": () => "passed its readiness check",
  "member-finished": () => "has finished its work",
  "service-applied": () => "its definition was applied",
  "service-created": (v: { count: number }) => `created with ${formatCount(v.count, "role")}`,
  "role-scaled": (v: { role: string; from: number; to: number }) => `role ${v.role} scaled from ${v.from} to ${v.to}`,
  schedule: (v: { action: string; when: string; timeZone: string }) => `${v.action} at ${v.when} (${v.timeZone})`,
};
