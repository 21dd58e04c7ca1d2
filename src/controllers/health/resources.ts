/**
 * How each kind of resource is checked. `roost doctor`, `roost status`, the alerts and the metrics all read this table, and the compiler
 * requires an entry for every kind. So a new kind cannot stop serving unnoticed, unless someone has written down why it needs no check.
 */
import { cloudFindings } from "../../model/health/clouds.ts";
import { networkFindings, poolSpaceFindings } from "../../model/health/doctor.ts";
import { edgeFindings, tunnelFindings } from "../../model/health/edges.ts";
import { degradedPoolFindings, reportedPoolFindings } from "../../model/health/pools.ts";
import {
  balancerFindings,
  floatingIpFindings,
  hostDeviceFindings,
  portForwardFindings,
  receiverFindings,
  serviceFindings,
  tlsCertificateFindings,
  vpnSiteFindings,
} from "../../model/health/resources.ts";
import { scalingFindings } from "../../model/health/scaling.ts";
import { storageFindings } from "../../model/health/ceph.ts";
import { getResourceVdc, listResources, type ResourceKind, sortedRows } from "../../model/resource.ts";
import { RESOURCES, type ResourceTable } from "../../model/resources.ts";
import { scheduleFindings } from "../../model/schedule/schedule.ts";
import type { View } from "../../model/view.ts";
import { backupFindings } from "../../model/health/backups.ts";
import { listOpenAlerts, type Problem } from "../../model/health/alert.ts";
import { storeKeyFindings } from "../../model/health/keys.ts";
import { type Finding, findingKey } from "../../model/health/finding.ts";
import { listPastTicks } from "../schedule/cron.ts";
import { mapSteps, type Steps } from "../../base/async/steps.ts";
import { formatRef, type ObjectRef } from "../../model/object-ref.ts";
import { findRowGap } from "../../model/health/resource-gaps.ts";
import { policyFindings } from "./cluster-findings.ts";
import { needsInspection } from "../../model/health/needs.ts";
import { limitFindings } from "../../model/health/limits-ahead.ts";

/** A finding belongs to the resource that it is `about`. */
type Check = (view: View, nowMs: number) => Finding[];

const checkBackups: Check = (view, nowMs) => backupFindings(view, nowMs, listPastTicks);

export const RESOURCE_CHECKS = {
  pools: [reportedPoolFindings, degradedPoolFindings, poolSpaceFindings, storageFindings],
  networks: [networkFindings, edgeFindings, tunnelFindings],
  certificates: [tlsCertificateFindings],
  loadBalancers: [edgeFindings, balancerFindings],
  floatingIps: [edgeFindings, floatingIpFindings],
  natGateways: [edgeFindings],
  vpns: [edgeFindings],
  vpnPeers: [vpnSiteFindings],
  clusterAddresses: [edgeFindings],
  portForwards: [portForwardFindings],
  services: [serviceFindings, scalingFindings],
  backupStores: [checkBackups, storeKeyFindings],
  backupSchedules: [checkBackups],
  schedules: [scheduleFindings, limitFindings],
  clouds: [cloudFindings],
  receivers: [receiverFindings],
  hostDevices: [hostDeviceFindings],
  firewalls:
    "An inspection compares their revisions (../../model/health/applied.ts), and a node that cannot load them reports that for its networks.",
  peerings: "A node that cannot load the rules reports that for its networks.",
  policies: [policyFindings],
  vdcs: "It is only a name and quotas.",
  subscriptions: "It is a cursor, and its consumer gets an error if it has missed events.",
} as const satisfies Record<ResourceTable | "services", readonly [Check, ...Check[]] | string>;

const CHECKED = Object.entries<readonly Check[] | string>(RESOURCE_CHECKS).flatMap(([table, checks]) =>
  typeof checks === "string" ? [] : [{ table: table as ResourceTable | "services", checks }],
);

export const ALL_RESOURCE_CHECKS = [...new Set(CHECKED.flatMap(({ checks }) => checks))];

/** @param nowMs wall clock */
export function* listResourceFindings(view: View, nowMs: number): Steps<Finding[]> {
  return (yield* mapSteps(ALL_RESOURCE_CHECKS, (check) => check(view, nowMs))).flat();
}

/** Keeps the first finding with each key. */
export function dedupeFindings<T extends Problem>(findings: readonly T[]): T[] {
  return [...Map.groupBy(findings, findingKey).values()].map(([first]) => first!);
}

export interface ResourceHealth {
  /** As in the CLI: `load-balancer`. */
  kind: string;
  name: string;
  /** Empty if it belongs to the whole cluster. */
  vdc: string;
  health: "ok" | "warning" | "error" | "unknown" | "unchecked";
  findings: Problem[];
}

/** @param nowMs wall clock */
export function* listResourceHealth(view: View, nowMs: number): Steps<ResourceHealth[]> {
  const bySubject = Map.groupBy(yield* listResourceFindings(view, nowMs), (finding) => formatRef(finding.about));
  // Only an inspection of the nodes sees these.
  const alerts = Map.groupBy(listOpenAlerts(view).filter(needsInspection), ({ about }) => formatRef(about));
  const subjects = yield* mapSteps(CHECKED, ({ table }) => listSubjects(view, table));
  return subjects.flat().map(({ isKnown, ...resource }) => {
    const ofState = bySubject.get(formatRef(resource)) ?? [];
    const inspected = (alerts.get(formatRef(resource)) ?? []).filter(({ code }) => code !== "pool");
    const findings = [...ofState, ...inspected];
    // A damaged backup or a lost file is an error, but its store or pool still works.
    const isBroken =
      ofState.some(({ severity, code }) => severity === "error" && code !== "backup-damaged") ||
      inspected.some(({ code }) => code === "not-applied");
    if (findings.length > 0) return { ...resource, findings, health: isBroken ? "error" : "warning" };
    // Nothing contacts a receiver between alerts.
    if (resource.kind === "receiver") return { ...resource, findings, health: "unchecked" };
    return { ...resource, findings, health: isKnown ? "ok" : "unknown" };
  });
}

function listSubjects(view: View, table: ResourceTable | "services"): (ObjectRef & { vdc: string; isKnown: boolean })[] {
  if (table === "services") return sortedRows(view.services).map(({ name, vdc }) => ({ kind: "service", name, vdc, isKnown: true }));
  const kind = RESOURCES[table] as unknown as ResourceKind;
  return listResources(kind, view).map((row) => ({
    kind: kind.name,
    name: row.name,
    vdc: getResourceVdc(kind, row) ?? "",
    isKnown: findRowGap(view, kind.name, row) === null,
  }));
}
