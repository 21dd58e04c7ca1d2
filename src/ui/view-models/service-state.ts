/** How the web UI presents a service's state. */
import type { Service__Output } from "../../gen/roost/v1/service.ts";
import type { Shape } from "../components/basics.tsx";

/** A service's state is derived from its members, so their events change it too. */
export const SERVICE_EVENTS = ["service", "vm", "task"];

export function getServiceShape({ state, problem }: Service__Output): Shape {
  if (state === "degraded" || problem !== "") return "wait";
  if (state === "running") return "run";
  return state === "stopped" ? "off" : "go";
}
