/** The health of an internal service, as `roost status --components` shows it. */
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
