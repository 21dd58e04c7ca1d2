/** The health of an internal service, as `roost status --components` shows it. */
import { formatDuration } from "../../base/units.ts";
import type { Finding } from "./finding.ts";
import { isResponsive } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";

export interface ComponentHealth {
  /** `standby`: the service only runs on the leader, and this node is not the leader. */
  health: "healthy" | "degraded" | "down" | "standby";
  detail: string;
}

export interface Component extends ComponentHealth {
  name: string;
}

export const healthy = (detail: string): ComponentHealth => ({ health: "healthy", detail });
export const degraded = (detail: string): ComponentHealth => ({ health: "degraded", detail });
export const down = (detail: string): ComponentHealth => ({ health: "down", detail });
export const STANDBY: ComponentHealth = { health: "standby", detail: "" };

/** What a control loop has been doing (src/cluster/controller.ts). */
export interface ControllerStatus {
  name: string;
  /**
   * `standby`: it runs on the leader. `inactive`: this node has no use for it at present. `waiting`: it runs once the review of a recovery has
   * ended. `stuck`: a run has passed its deadline.
   */
  state: "active" | "stuck" | "standby" | "inactive" | "waiting";
  lastRun: { ageMs: number; tookMs: number } | null;
  failingKeys: number;
  /** Of a key that is stuck, or else of the one that has been failing for the longest time. */
  failure: { key: string; firstError: string; error: string; forMs: number } | null;
}

/** Null if the node does not need the controller. */
export function assessController({ state, lastRun, failingKeys, failure }: ControllerStatus): ComponentHealth | null {
  if (state === "inactive") return null;
  if (state === "standby") return STANDBY;
  if (state === "waiting") return healthy("waiting for `roost recovery finish`");
  if (failure !== null) {
    const keys = failure.key === "" ? "" : ` (${failure.key}${failingKeys > 1 ? ` and ${failingKeys - 1} more` : ""})`;
    const detail = `for ${formatDuration(Math.round(failure.forMs))}${keys}: ${failure.error}`;
    return state === "stuck" ? down(`stuck ${detail}`) : degraded(`failing ${detail}`);
  }
  if (lastRun === null) return healthy("no run has ended yet");
  return healthy(`last run ${formatDuration(Math.round(lastRun.ageMs))} ago, took ${formatDuration(Math.round(lastRun.tookMs))}`);
}

/** Findings about agents that are running, but have left part of their work undone. Pure. */
export function agentFindings(view: View): Finding[] {
  return sortedRows(view.nodes)
    .filter(isResponsive)
    .flatMap(({ name, info }) => {
      const about = { severity: "warning", where: name, about: { kind: "node", name } } as const;
      const found = (info?.failingControllers ?? []).map(({ name: subject, key, error }): Finding => ({
        ...about,
        code: "controller-failing",
        subject,
        what: `it has been retrying for minutes${key === "" ? "" : ` (${key})`}: ${error}`,
        do: `fix the cause; \`roost status --components\` shows the latest error, and \`roost log --node ${name}\` the earlier ones`,
      }));
      if (info?.unhandledError === undefined) return found;
      const what = `part of its work may have stopped: ${info.unhandledError}`;
      const todo = `report the stack trace from \`roost log --node ${name}\` as a bug; then restart the agent, which leaves its VMs running`;
      return [...found, { ...about, code: "unhandled-error", subject: "agent", what, do: todo }];
    });
}
