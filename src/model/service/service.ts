/**
 * A service is a group of VMs that is deployed, scaled and updated as one (docs/design/053-services.md). It has no state machine: the leader
 * compares the members that each role should have with those that it has. Pure.
 */
import type { VmDefinition } from "../vm/vm.ts";

export interface ServiceSpec {
  id: string;
  name: string;
  vdc: string;
  roles: Role[];
}

export interface Service extends ServiceSpec {
  power: "on" | "off";
  /** By role: how many members it should have, always within its range. */
  counts: Record<string, number>;
  /** The latest changes of `counts`, oldest first. */
  scalings: Scaling[];
  revision?: number;
}

export interface Role {
  name: string;
  /** What each member is created from. Its name and addresses are filled in for each one. */
  definition: VmDefinition;
  /** Both are the same for a fixed count. */
  min: number;
  max: number;
  /** Roles that must be ready before this one starts. */
  after: string[];
  /** Absent: a member is ready once it is running. */
  ready?: ReadinessCheck;
  /** Absent: a member that is being removed only has to leave the load balancer. */
  drain?: DrainCheck;
  /** Absent: the count changes only on request. */
  autoscale?: Autoscale;
}

/** Something that roost asks a member over its virtual network, so that the guest needs no agent. */
export interface GuestEndpoint {
  port: number;
  /** For an HTTP GET. Empty: only a TCP connection is opened. */
  path: string;
}

export interface ReadinessCheck extends GuestEndpoint {
  /** How long a member may take from its start to its first success. */
  timeoutMs: number;
}

/** It is requested repeatedly while the member is being removed. Status 200 means that its work is finished. */
export interface DrainCheck extends GuestEndpoint {
  /** After this long, the member is removed anyway. */
  timeoutMs: number;
}

/** The role gets the highest count that any of these asks for. */
export interface Autoscale {
  /** The CPU load per member to aim for, in percent of its vCPUs. */
  cpuPercent?: number;
  /** The load balancer sessions per member to aim for. */
  sessions?: number;
  /** A number that the members of `role` serve. Their sum divided by `target` is the count. */
  metric?: GuestEndpoint & { role: string; target: number };
  /** The role shrinks only to the highest demand of this period. */
  windowMs: number;
}

/** One change of a role's count. */
export interface Scaling {
  atMs: number;
  role: string;
  from: number;
  to: number;
  /** `user:alice`, `autoscaler` or `schedule:NAME`. */
  actor: string;
  /** The numbers behind an automatic change. */
  demands: Demand[];
}

export interface Demand {
  signal: "cpu" | "sessions" | "metric";
  /** The sum over the members that reported it, in the unit of `target`. */
  load: number;
  target: number;
  reporting: number;
  count: number;
}

/** What the row of a member knows about its service. */
export interface Membership {
  serviceId: string;
  role: string;
  /** The last generation of the VM that passed the readiness check. */
  readyGeneration?: number;
  /** Set once it is being removed. From then on, load balancers send it no new connections. */
  leaving?: { sinceMs: number; isDrained?: true };
}
