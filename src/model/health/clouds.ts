/** Findings about clouds, from what the leader has reported. Pure. */
import { formatList } from "../../base/text/words.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";

export function cloudFindings(view: View): Finding[] {
  const found: Finding[] = [];
  const caution =
    view.cluster?.recoveredAtMs === undefined
      ? ""
      : "they may be VMs that are newer than the recovered state, so save their data first; then ";
  for (const { id, name, problem, deviceProblem, strays = [], missing = [] } of sortedRows(view.clouds)) {
    const about = { where: "cluster", ...findingSubject("cloud", name) };
    if (problem !== undefined)
      found.push({
        code: "cloud",
        severity: view.claimsByNode.has(id) ? "error" : "warning",
        ...about,
        what: `${problem}; no VM is placed there, and the states of its VMs may be out of date`,
        do: `check its endpoint and credentials with \`roost cloud show ${name}\`; if it is gone for good, run \`roost cloud abandon ${name}\``,
      });
    if (problem === undefined && deviceProblem !== undefined)
      found.push({
        code: "cloud-devices",
        severity: "warning",
        ...about,
        what: `${deviceProblem}; its security groups, elastic IPs or load balancers may be out of date`,
        do: "check the account's quotas and the IAM policy; see `roost docs ec2`",
      });
    if (strays.length > 0)
      found.push({
        code: "cloud-strays",
        severity: "warning",
        ...about,
        what: `instances that belong to no VM are costing money: ${formatList(strays)}`,
        do: `${caution}terminate them with \`roost cloud terminate-strays ${name}\``,
      });
    for (const { definition } of missing.flatMap((vmId) => view.vms.get(vmId) ?? []).filter((vm) => vm.instance?.cloudId === id))
      found.push({
        code: "cloud-missing",
        severity: "error",
        where: "cluster",
        ...findingSubject("vm", definition.name),
        what: `cloud ${name} no longer lists it, but has not reported it as terminated`,
        do: `look for it in the cloud; if it is gone, run \`roost cloud abandon ${name} ${definition.name}\``,
      });
  }
  return found;
}
