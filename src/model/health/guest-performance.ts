/** What makes guests slower than their hosts allow. */
import { formatList } from "../../base/text/words.ts";
import { EMULATION_HINT, EMULATION_PROBLEM, findNodeProblem, isResponsive, type Node } from "../node/node.ts";
import { describeBaseline, getCpuKind } from "../placement/cpu-baseline.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { formatBaselineHint } from "../vm/cpu-model.ts";
import { listClaimedVms } from "../vm/vm.ts";
import { type Finding, findingSubject } from "./finding.ts";
import type { FindingCode } from "./titles.ts";

const NETFILTER_HINT =
  "unless Docker or Kubernetes needs it, run `sysctl net.bridge.bridge-nf-call-iptables=0`, and add that setting to /etc/sysctl.d";

export function emulationFindings(view: View): Finding[] {
  return [...view.nodes.values()].filter(isResponsive).flatMap(({ id, name, info }): Finding[] => {
    const about = { code: "emulation", severity: "warning", where: name, ...findingSubject("node", name) } as const;
    if (findNodeProblem({ info }, "emulation") !== undefined) return [{ ...about, what: EMULATION_PROBLEM.what, do: EMULATION_HINT }];
    const vms = info?.hardwareAccelerated === true ? listClaimedVms(view, id).filter(({ claim }) => claim?.cpu?.kvm === false) : [];
    const what = `these VMs were started before the node had KVM: ${formatList(vms.map(({ definition }) => definition.name).toSorted())}`;
    return vms.length === 0 ? [] : [{ ...about, what, do: "run `roost vm stop VM`, then `roost vm start VM`" }];
  });
}

/** These are trade-offs that an operator may have chosen, so they are no findings. */
export function performanceHints(view: View): Finding[] {
  const nodes = sortedRows(view.nodes).filter(({ state }) => state !== "removed");
  const hint = (code: FindingCode, some: Node[], what: string, todo: string): Finding[] => {
    const where = formatList(some.map(({ name }) => name).toSorted());
    return where === "" || what === "" ? [] : [{ code, severity: "warning", where, subject: code, what: `${where}: ${what}`, do: todo }];
  };
  const filtering = nodes.filter(({ info }) => info?.bridgeNetfilter === true);
  return [
    ...[...Map.groupBy(nodes, getCpuKind).values()].flatMap((alike) =>
      hint("cpu-baseline", alike, describeBaseline(view, alike[0]!.id).cpuBaselineCost, formatBaselineHint(alike[0]!.name)),
    ),
    ...hint("bridge-netfilter", filtering, "br_netfilter can cost a quarter of the throughput between VMs", NETFILTER_HINT),
  ];
}
