/** Findings about resources that have stopped serving, from the state alone. src/controllers/health/resources.ts assigns them to the kinds. Pure. */
import { formatCauses, formatList } from "../../base/text/words.ts";
import { type Finding, findingSubject, type Subject } from "./finding.ts";
import { DAY_MS } from "../../base/units.ts";
import { formatExpiry, listCertificateUsers } from "../edge/certificate.ts";
import { describeEdge } from "../edge/info.ts";
import { createMemberSelector } from "../edge/load-balancer.ts";
import { isResponsive } from "../node/node.ts";
import { listResources, sortedRows } from "../resource.ts";
import { describeDeviceGroups, HOST_DEVICE } from "../resources/host-device.ts";
import { PORT_FORWARD } from "../resources/port-forward.ts";
import { describeMember, findProblem, findServiceTask, listRoleStatus } from "../service/status.ts";
import type { View } from "../view.ts";
import { formatVmState } from "../vm/lifecycle.ts";
import { listAllowedSources, listVmFirewalls } from "../network/firewall.ts";
import { judgePortForward } from "../network/forward-status.ts";

/** `error`: it serves nothing although it should. `warning`: it serves only in part, or has nothing to serve. */
function report(severity: Finding["severity"], subject: Subject, what: string, todo: string): Finding {
  return { code: severity === "error" ? "not-serving" : "degraded", severity, where: "cluster", ...subject, what, do: todo };
}

/** Load balancers that are running, but have nowhere to send a connection. */
export function balancerFindings(view: View): Finding[] {
  // The balancer of a role that is stopped, scaled to zero or still starting is expected to be empty.
  const excused = new Set(
    [...view.services.values()].flatMap((service) => {
      const isStarting = ["deploy-service", "start-service"].includes(findServiceTask(view, service)?.action ?? "");
      const roles = service.roles.filter(({ name }) => service.power !== "on" || isStarting || service.counts[name] === 0);
      return roles.map(({ loadBalancerId }) => loadBalancerId);
    }),
  );
  const selectMembers = createMemberSelector(view);
  return sortedRows(view.loadBalancers).flatMap((balancer): Finding | [] => {
    const edge = describeEdge(view, balancer.id);
    if (edge?.state !== "active" || excused.has(balancer.id)) return [];
    if (Object.values(edge.members).some((health) => health === "healthy" || health === "checking")) return [];
    const subject = findingSubject("load-balancer", balancer.name);
    const show = `see its members with \`roost lb show ${balancer.name}\``;
    const members = selectMembers(balancer);
    if (!members.some(({ desired }) => desired.power === "on"))
      return report(
        "warning",
        subject,
        "it has no running member",
        `${show}; start a VM that it selects, select others with \`roost lb set ${balancer.name} --vms VMS\`, or delete it`,
      );
    const names = formatList(members.map(({ definition }) => definition.name));
    const todo = `${show}; check that they are running, listen on port ${balancer.memberPort}${balancer.extraPorts ? " and the extra ports" : ""}, and are not blocked by a firewall`;
    return report("error", subject, `none of its members is healthy (${names})`, todo);
  });
}

/** Time enough to get a new certificate by hand. */
const EXPIRY_WARNING_MS = 21 * DAY_MS;

export function tlsCertificateFindings(view: View, nowMs: number): Finding[] {
  return sortedRows(view.certificates).flatMap((row): Finding | [] => {
    const { acme, issued, lastOrder } = row;
    const subject = findingSubject("certificate", row.name);
    const isUsed = row.webUi || listCertificateUsers(view, row).length > 0;
    const isOrdered = isUsed || acme?.dns !== undefined;
    const challenge = acme?.dns === undefined ? "that its domains lead here on port 80" : "its DNS credentials";
    const advice = isOrdered
      ? `check ${challenge}, and that the voters have lego`
      : "add it to a load balancer with `roost lb set NAME --certificates CERTIFICATE`";
    const upload = `upload a new certificate and key with \`roost certificate set ${row.name} --chain-file FILE --key-file FILE\``;
    const todo = acme === undefined ? upload : `${advice}; it is then ordered automatically`;
    const { startsAtMs = 0, expiresAtMs = 0 } = issued ?? {};
    const severity = isUsed && (expiresAtMs <= nowMs || nowMs < startsAtMs) ? "error" : "warning";
    if (lastOrder?.problem) return report(severity, subject, lastOrder.problem, todo);
    if (issued === undefined)
      return report("warning", subject, `it has not been issued yet${isOrdered ? "" : ", because nothing uses it"}`, todo);
    if (nowMs < startsAtMs) return report(severity, subject, "it is not valid yet", "check the clocks, or replace it");
    if (expiresAtMs - nowMs > Math.min(EXPIRY_WARNING_MS, (expiresAtMs - startsAtMs) / 4)) return [];
    return report(severity, subject, `it ${formatExpiry(expiresAtMs - nowMs)}`, todo);
  });
}

/** A VM that was stopped on purpose is no problem. */
function targetFindings(view: View, subject: Subject, vmId: string | undefined): Finding[] {
  const vm = view.vms.get(vmId ?? "");
  if (vm === undefined || !["failed", "unknown", "recovering"].includes(vm.state)) return [];
  const { name } = vm.definition;
  return [report("error", subject, `its VM ${name} is ${formatVmState(vm.state)}`, `see why with \`roost vm show ${name}\``)];
}

export function floatingIpFindings(view: View): Finding[] {
  return sortedRows(view.floatingIps).flatMap(({ name, target }) =>
    targetFindings(view, findingSubject("floating-ip", name), target?.vmId),
  );
}

export function portForwardFindings(view: View): Finding[] {
  return listResources(PORT_FORWARD, view).flatMap((forward) => {
    const { name, ip, vmId, protocol, vmPort } = forward;
    const subject = findingSubject("port-forward", name);
    const { state, reason } = judgePortForward(view, forward);
    const network = view.networks.get(view.leases.get(ip)?.networkId ?? "")?.name;
    if (state === "blocked" || state === "limited")
      return report(state === "blocked" ? "error" : "warning", subject, reason, `see why with \`roost network show ${network}\``);
    const vm = view.vms.get(vmId)?.definition;
    if (vm === undefined || listAllowedSources(listVmFirewalls(view, vm), protocol, vmPort)?.length !== 0)
      return targetFindings(view, subject, vmId);
    return report(
      "warning",
      subject,
      `a firewall of ${vm.name} blocks ${protocol}/${vmPort}`,
      `see which with \`roost network paths ${vm.name}\``,
    );
  });
}

/** Laptops come and go, but a site should stay connected. */
export function vpnSiteFindings(view: View): Finding[] {
  return sortedRows(view.vpnPeers).flatMap(({ name, vpnId, subnets }): Finding | [] => {
    const edge = subnets.length === 0 ? undefined : describeEdge(view, vpnId);
    if (edge?.state !== "active" || edge.members[name] === "connected") return [];
    const todo = `check WireGuard at the site, and compare its configuration with \`roost vpn peer show ${name}\``;
    return report("warning", findingSubject("vpn-peer", name), `it is not connected, so ${formatList(subnets)} cannot be reached`, todo);
  });
}

/** An error, so that every receiver is sent this alert. The failing one is thereby retried until it works. */
export function receiverFindings(view: View, nowMs: number): Finding[] {
  return sortedRows(view.receivers).flatMap(({ name, problem, disabledUntilMs = 0 }): Finding | [] => {
    if (problem === undefined || disabledUntilMs > nowMs) return [];
    const todo = `check its settings with \`roost receiver show ${name}\`; the delivery is retried automatically`;
    return report("error", findingSubject("receiver", name), `alerts cannot be delivered: ${problem}`, todo);
  });
}

export function hostDeviceFindings(view: View): Finding[] {
  if (view.hostDevices.size === 0) return [];
  const groups = sortedRows(view.nodes).flatMap((node) => (isResponsive(node) ? describeDeviceGroups(view, node) : []));
  return sortedRows(view.hostDevices).flatMap((device): Finding | [] => {
    const own = groups.filter(({ hostDevice }) => hostDevice === device.name);
    const problems = own.flatMap(({ node, problem }) => (problem === "" ? [] : { node, cause: problem }));
    const isMissing = own.length === problems.length && HOST_DEVICE.usedByVms!(device, view).length > 0;
    if (!isMissing && problems.length === 0) return [];
    const what = formatCauses(problems) || "no reachable node has a matching device";
    const todo = `see \`roost host-device show ${device.name}\` and \`roost docs host-devices\``;
    return report(isMissing ? "error" : "warning", findingSubject("host-device", device.name), what, todo);
  });
}

export function serviceFindings(view: View, nowMs: number): Finding[] {
  return sortedRows(view.services).flatMap((service): Finding | [] => {
    if (service.power !== "on") return [];
    const subject = findingSubject("service", service.name);
    const show = `see its members with \`roost service show ${service.name}\``;
    const roles = listRoleStatus(view, service);
    const problem = findProblem(service, roles, nowMs);
    const todo = problem?.remedy === undefined ? show : `${show}; ${problem.remedy}`;
    const down = roles.find(({ wanted, ready }) => wanted > 0 && ready.length === 0);
    // While a task brings members up, only a problem counts.
    if (down !== undefined && (problem !== null || findServiceTask(view, service) === undefined)) {
      const why = problem?.message ?? down.members.map(describeMember)[0] ?? "it has no members";
      return report("error", subject, `no member of role ${down.role.name} is ready: ${why}`, todo);
    }
    // ./scaling.ts reports members that cannot be placed, once that has lasted.
    const isUnplaced = roles.some(({ staying }) => staying.some(({ pendingReasons }) => pendingReasons.length > 0));
    return problem === null || (isUnplaced && service.halted === undefined) ? [] : report("warning", subject, problem.message, todo);
  });
}
