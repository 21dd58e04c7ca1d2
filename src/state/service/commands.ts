/** Commands for services. */
import { flag, type Infer, list, oneOf, optional, record, tagged, text, wholeNumber } from "../../base/schema.ts";
import { LOAD_BALANCER } from "../../model/resources/load-balancer.ts";
import { POLICY } from "../../model/resources/policy.ts";
import { demandSchema, serviceSpecSchema } from "../../model/service/service.ts";
import { command } from "../define-command.ts";

/** `leave` begins a removal. `trash` and `purge` delete, with and without keeping the disks. */
export type MemberStep = "start" | "leave" | "stop" | "force-stop" | "trash" | "purge";

const members = { vmIds: list(text) };

export type ServiceStep = Infer<typeof step>;
const step = tagged("kind", {
  /** Creates stopped members. */
  add: { role: text, count: wholeNumber },
  start: members,
  /** With `keepsServing`, the plan has counted on another ready member of that role, and is void without one. */
  leave: { ...members, keepsServing: optional(text) },
  stop: members,
  "force-stop": members,
  trash: members,
  purge: members,
  /** Ends a job of the service's task. */
  "end-job": { path: text, error: optional(text) },
  /** Sets or clears `Service.refusal`. */
  report: { refusal: optional(text) },
  /** Removes the row of a deleted service. */
  forget: {},
});

export const SERVICE_COMMANDS = {
  /** Creates a service or replaces its spec, together with the rows that it owns. */
  "service.apply": command({
    spec: serviceSpecSchema,
    /** By role. An existing role with a range keeps its own count. */
    counts: record(wholeNumber),
    loadBalancers: list(LOAD_BALANCER.schema),
    policies: list(POLICY.schema),
    /** The revision of the service that the user has edited. */
    revision: optional(wholeNumber),
    /** The service existed when the request was checked, and must not come back if it has been deleted since. */
    isUpdate: optional(oneOf(true)),
  }),
  /** `purge` is only for `deleted`: the members bypass the trash. */
  "service.power": command({ serviceId: text, power: oneOf("on", "off", "deleted"), purge: optional(flag) }),
  /** From the controller. It is not marked `byLeader`, so that quotas and grants apply to the members that it creates. */
  "service.step": command({ serviceId: text, revision: wholeNumber, step }),
  /** A member has passed its readiness check or its drain check. */
  "member.report": command({ vmId: text, generation: wholeNumber, passed: oneOf("ready", "drained") }),
  /** Without `problem`, the role no longer has one. */
  "service.scaling-problem": command(
    { serviceId: text, role: text, problem: optional(oneOf("at-maximum", "no-measurements")) },
    { byLeader: true },
  ),
  /** Sets how many members roles should have. */
  "service.scale": command({
    serviceId: text,
    counts: record(wholeNumber),
    /** For an automatic change, which gets no task: `autoscaler` or `schedule:NAME`. */
    by: optional(text),
    demands: optional(list(demandSchema)),
    /** Refused if a role's count is no longer this. */
    ifCount: optional(wholeNumber),
  }),
};
