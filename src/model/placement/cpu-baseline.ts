/**
 * The CPU baseline: the best model and features that all of a VM's possible nodes have, so that it can be live-migrated to any of them
 * (docs/explanation/scheduler.md#cpu-baseline). The agent chooses it at each start, so the tables can change without a feature level.
 */
import { splitList } from "../../base/text/option-values.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import type { Node, NodeInfo } from "../node/node.ts";
import type { View } from "../view.ts";
import { checkCpuNeeds, CPU_LEVELS, formatCpuModel, GENERIC_CPU_MODEL, getCpuNeeds, resolveCpu } from "../vm/cpu-model.ts";
import { type CpuDefinition, listClaimedVms, type Vm } from "../vm/vm.ts";
import { getSettings, PLACEMENT_CHECKS, type RejectionCode } from "./constraints.ts";

/**
 * For each vendor: its models, best first, and the features that tell a guest how to mitigate CPU vulnerabilities, or that it need not. Models have
 * no version suffix, which libvirt 9 lacks, and no TSX where there is a choice, because microcode updates remove it.
 */
const VENDORS: Readonly<Record<string, { models: string; mitigations: string }>> = {
  Intel: {
    models: `GraniteRapids SapphireRapids Icelake-Server-noTSX Cascadelake-Server-noTSX Skylake-Server-noTSX-IBRS Skylake-Client-noTSX-IBRS
      Broadwell-noTSX Haswell-noTSX IvyBridge SandyBridge Westmere Nehalem`,
    mitigations: `spec-ctrl stibp ssbd md-clear arch-capabilities rdctl-no ibrs-all skip-l1dfl-vmentry mds-no pschange-mc-no taa-no
      sbdr-ssdp-no fbsdp-no psdp-no pbrsb-no fb-clear gds-no rfds-no rfds-clear bhi-ctrl bhi-no its-no ssb-no flush-l1d intel-psfd
      ipred-ctrl rrsba-ctrl ddpd-u mcdt-no`,
  },
  // Without arch-capabilities, which KVM only emulates here, and which newer versions of QEMU withdraw.
  AMD: {
    models: "EPYC-Genoa EPYC-Milan EPYC-Rome EPYC Opteron_G5 Opteron_G4",
    mitigations: `ibpb ibrs amd-stibp amd-ssbd virt-ssbd amd-no-ssb amd-psfd stibp-always-on auto-ibrs sbpb ibpb-brtype srso-no
      lfence-always-serializing null-sel-clr-base no-nested-data-bp srso-user-kernel-no eraps verw-clear tsa-sq-no tsa-l1-no`,
  },
};

/**
 * Only listed features are added, because others prevent migration (invtsc), come and go with the host's kernel (vmx, svm, xsaves, mpx), or need CPUID
 * leaves that only a model brings (AMX).
 */
const FEATURES = `${[...CPU_LEVELS.values()].at(-1)!.join(" ")} aes pclmuldq sha-ni vaes vpclmulqdq gfni rdrand rdseed adx sse4a 3dnowprefetch
  erms fsrm clflushopt clwb movdiri movdir64b serialize avx-vnni avx512ifma avx512vbmi avx512vbmi2 avx512vnni avx512bitalg avx512-vpopcntdq
  avx512-bf16 avx512-fp16 xsaveopt xsavec xgetbv1 fsgsbase smep smap umip pku pcid invpcid pdpe1gb rdtscp rdpid
  arat tsc-deadline tsc_adjust`;

/** The checks that exclude a node for as long as the VM runs. A node that is only down, full or without the VM's disks may be a target later. */
const LASTING: readonly RejectionCode[] = [
  "partition",
  "hypervisor",
  "architecture",
  "cpu",
  "firmware",
  "host-device",
  "requirements",
  "policy",
];

/** A node that uses KVM and has reported its CPU. */
type KvmNode = Node & { info: NodeInfo };

function listKvmNodes(view: Pick<View, "nodes">): KvmNode[] {
  return [...view.nodes.values()].filter((node): node is KvmNode => node.state !== "removed" && node.info?.cpuVendor !== undefined);
}

/** @param nodes at least one, all of the same vendor */
function computeBaseline(nodes: readonly KvmNode[]): CpuDefinition {
  const { models = "", mitigations = "" } = VENDORS[nodes[0]?.info.cpuVendor ?? ""] ?? {};
  const listCommon = (names: string, field: "cpuModels" | "cpuFeatures"): string[] =>
    splitList(names).filter((name) => nodes.every(({ info }) => info[field]?.includes(name)));
  const [model = GENERIC_CPU_MODEL] = listCommon(models, "cpuModels");
  return { model, features: listCommon(`${FEATURES} ${mitigations}`, "cpuFeatures").toSorted() };
}

/** The CPU to start the VM with on this node. Null leaves it to the driver, or to an adopted VM's own definition. */
export function chooseCpu(view: View, vm: Vm, nodeId: string): (CpuDefinition & { isBaseline?: true }) | null {
  const { cpu = null } = vm.definition;
  if (cpu === null && vm.hardware !== undefined) return null;
  const wanted = resolveCpu(cpu);
  const { cpuModels = [], cpuFeatures = [] } = view.nodes.get(nodeId)?.info ?? {};
  // The VM was placed by these lists, and libvirt's own check refuses some of the models in them.
  if (cpuModels.includes(wanted.model ?? "") && wanted.features.every((name) => cpuFeatures.includes(name)))
    return { ...wanted, isBaseline: true };
  const nodes = listKvmNodes(view);
  const own = nodes.find(({ id }) => id === nodeId);
  if (wanted.model !== null || own === undefined) return cpu && wanted;
  const context = { view, settings: getSettings(view) };
  const checks = PLACEMENT_CHECKS.filter(({ code }) => LASTING.includes(code));
  const isPossible = (node: KvmNode): boolean =>
    node.info.cpuVendor === own.info.cpuVendor && checks.every((one) => one.check(context, vm, node) === null);
  const { model, features } = computeBaseline([own, ...nodes.filter(isPossible)]);
  return { model, features: [...new Set([...features, ...wanted.features])].toSorted(), isBaseline: true };
}

/** The baseline of an unrestricted VM that starts on the node, and what the node's CPU costs the VMs of its partition. Empty for none. */
export function describeBaseline(view: View, nodeId: string): { cpuBaseline: string; cpuBaselineCost: string } {
  const nodes = listKvmNodes(view);
  const own = nodes.find(({ id }) => id === nodeId);
  if (own === undefined) return { cpuBaseline: "", cpuBaselineCost: "" };
  const { same = [], foreign = [] } = Object.groupBy(
    nodes.filter(({ partition }) => partition === own.partition),
    ({ info }) => (info.cpuVendor === own.info.cpuVendor ? "same" : "foreign"),
  );
  const now = computeBaseline(same);
  const names = formatList(foreign.map(({ name }) => name).toSorted());
  const apart = `its CPU is from ${own.info.cpuVendor}, so VMs can fail over between it and ${names}, but cannot be live-migrated`;
  const costs = foreign.length >= same.length ? [apart] : [];
  const kind = getCpuKind(own);
  const others = same.filter((node) => getCpuKind(node) !== kind);
  const before = others.length === 0 ? now : computeBaseline(others);
  const lost = before.features.filter((feature) => !now.features.includes(feature));
  if (before.model !== now.model || lost.length > 0) {
    const instead = before.model === now.model ? "" : ` instead of ${formatCpuModel(before)}`;
    const without = lost.length === 0 ? "" : `, without ${formatList(lost)}`;
    costs.push(`its CPU or its QEMU is older, so VMs get ${formatCpuModel(now)}${instead} from their next start${without}`);
    const { length } = others.flatMap(({ id, info }) =>
      listClaimedVms(view, id).filter((vm) => checkCpuNeeds(getCpuNeeds(vm, info), own.info) !== null),
    );
    if (length > 0) costs.push(`until then, ${formatCount(length, "running VM")} cannot be live-migrated to it`);
  }
  return { cpuBaseline: formatCpuModel(now), cpuBaselineCost: costs.join("; ") };
}

/** Equal for nodes that affect a baseline alike. */
export function getCpuKind({ info, partition }: Node): string {
  return JSON.stringify([partition, info?.cpuModels, info?.cpuFeatures]);
}
