/**
 * A service is a group of VMs that is deployed, scaled and updated as one (docs/design/services.md). It has no state machine: the leader
 * compares the members that each role should have with those that it has. Pure.
 */
import { defineIndex } from "../../base/row-index.ts";
import { type Infer, list, number, object, objectSchema, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import type { Text } from "../messages/message.ts";
import type { View } from "../view.ts";
import { type Vm, vmDefinitionSchema } from "../vm/vm.ts";
import type { Membership } from "../vm/records.ts";

export const SERVICE_LIMITS = { services: 200, roles: 16, members: 500, scalings: 20 } as const;
/** For each vdc but the default one. No quota counts a service without members, and one tenant must not use up the cluster's limits. */
export const TENANT_LIMITS = { services: 50, placementRules: 100 } as const;

export interface Service extends ServiceSpec {
  /** `deleted`: the row goes once its members are gone. */
  power: "on" | "off" | "deleted";
  /** By role: how many members it should have, always within its range. */
  counts: Record<string, number>;
  /** The latest changes of `counts`, oldest first. */
  scalings: Scaling[];
  /** What has been keeping the autoscaler from following the load for some minutes. */
  scalingProblems?: { role: string; problem: ScalingProblem }[];
  createdAtMs: number;
  /** When it was last applied, started or stopped. */
  changedAtMs: number;
  /** Why no more outdated members are replaced until it is applied again. */
  halted?: Text;
  /** Why the controller's latest step was refused, for example because of a quota. */
  refusal?: string;
  /** For a deleted service: its members bypass the trash. */
  isPurged?: true;
  revision?: number;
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

export type ScalingProblem = "at-maximum" | "no-measurements";

const endpoint = { port: wholeNumber, path: text };
const check = objectSchema<ReadinessCheck>({ ...endpoint, timeoutMs: wholeNumber });

/** The role gets the highest count that any of these asks for. */
export type Autoscale = Infer<typeof autoscale>;
const autoscale = object({
  /** The CPU load per member to aim for, in percent of its vCPUs. */
  cpuPercent: optional(number),
  /** The load balancer sessions per member to aim for. */
  sessions: optional(number),
  /** A number that the members of `role` serve. Their sum divided by `target` is the count. */
  metric: optional(object({ ...endpoint, role: text, target: number })),
  /** The role shrinks only to the highest demand of this period. */
  windowMs: wholeNumber,
});

export type Role = Infer<typeof role>;
const role = object({
  name: text,
  /** What each member is created from. Its name and addresses are filled in for each one. */
  definition: vmDefinitionSchema,
  /** A hash of `definition`. A member with another one is outdated. */
  digest: text,
  /** The name of the template that `definition` was derived from. */
  template: optional(text),
  /** Both are the same for a fixed count. */
  min: wholeNumber,
  max: wholeNumber,
  /** Its definition has only a count, so a user who scales it moves both bounds. */
  hasNoRange: optional(oneOf(true)),
  /** Roles that must be ready before this one starts. */
  after: list(text),
  /** Absent: a member is ready once it is running. */
  ready: optional(check),
  /**
   * Requested repeatedly while a member is being removed, until status 200 says that its work is finished, or `timeoutMs` is over.
   * Absent: it only has to leave the load balancer.
   */
  drain: optional(check),
  /** Absent: the count changes only on request. */
  autoscale: optional(autoscale),
  /** Rows that the service owns. */
  loadBalancerId: optional(text),
  policyIds: list(text),
});

export type ServiceSpec = Infer<typeof serviceSpecSchema>;
export const serviceSpecSchema = object({ id: text, name: text, vdc: text, roles: list(role) });

export type Demand = Infer<typeof demandSchema>;
export const demandSchema = object({
  signal: oneOf("cpu", "sessions", "metric"),
  /** The sum over the members that reported it, in the unit of `target`. */
  load: number,
  target: number,
  reporting: wholeNumber,
  count: wholeNumber,
});

export type MemberVm = Vm & { member: Membership };

export function findRole({ roles }: ServiceSpec, name: string): Role | undefined {
  return roles.find((one) => one.name === name);
}

const indexMembers = defineIndex(({ member }: Vm) => (member === undefined ? [] : [member.serviceId]));

/** Returns the members of a service or of one of its roles, oldest first, including those that are leaving or being deleted. */
export function listMembers(view: Pick<View, "vms">, { id }: Pick<Service, "id">, roleName?: string): MemberVm[] {
  const members = indexMembers(view.vms)(id) as MemberVm[];
  return members.filter(({ member }) => (roleName ?? member.role) === member.role).sort((a, b) => a.number - b.number);
}

/** False once it is leaving or being deleted. */
export function isStaying({ member, desired }: Vm): boolean {
  return member?.leaving === undefined && !desired.deleted;
}

/** True if the member is running and staying, and has passed the readiness check in its current generation. */
export function isReady(vm: Vm, { ready }: Pick<Role, "ready">): boolean {
  const isUp = (vm.state === "running" || vm.state === "migrating") && vm.desired.power === "on";
  return isUp && isStaying(vm) && (ready === undefined || vm.member?.readyGeneration === vm.claim?.generation);
}
