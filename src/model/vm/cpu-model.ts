/** The CPU that a guest sees, and what another node must have to continue a running or suspended guest (docs/explanation/scheduler.md#cpu-baseline). */
import { type OptionValues, splitList } from "../../base/text/option-values.ts";
import { formatList } from "../../base/text/words.ts";
import type { NodeInfo } from "../node/node.ts";
import type { CpuDefinition, CpuNeeds, Vm, VmDefinition } from "./vm.ts";

/** It has only what every x86-64 CPU has. */
export const GENERIC_CPU_MODEL = "qemu64";

const V2 = ["cx16", "lahf_lm", "pni", "popcnt", "sse4.1", "sse4.2", "ssse3"];
const V3 = [...V2, "abm", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"];
const V4 = [...V3, "avx512bw", "avx512cd", "avx512dq", "avx512f", "avx512vl"];
/** The levels of the x86-64 psABI, which distributions require, in libvirt's names. */
export const CPU_LEVELS = new Map([V2, V3, V4].map((features, i) => [`x86-64-v${i + 2}`, features]));

/** What the definition asks for. A level is no model: it only requires its features. */
export function resolveCpu(cpu: CpuDefinition | null | undefined): CpuDefinition {
  const { model = null, features = [] } = cpu ?? {};
  const level = CPU_LEVELS.get(model ?? "");
  return level === undefined ? { model, features } : { model: null, features: [...new Set([...features, ...level])].toSorted() };
}

/** `EPYC-Rome (x86-64-v3)`. The level is known only if the features list it. */
export function formatCpuModel({ model, features }: CpuDefinition): string {
  const [level] = [...CPU_LEVELS].findLast(([, needed]) => needed.every((feature) => features.includes(feature))) ?? [];
  return `${model ?? ""}${level === undefined ? "" : ` (${level})`}`;
}

/** @param info of the node that runs the VM */
export function getCpuNeeds({ claim, definition }: Pick<Vm, "claim" | "definition">, info: NodeInfo): CpuNeeds {
  const { cpuModel, cpuVendor, cpuModels, cpuFeatures = [] } = info;
  const hardwareAccelerated = claim?.cpu?.kvm ?? info.hardwareAccelerated;
  const host = { hardwareAccelerated, cpuModel, ...(hardwareAccelerated && cpuVendor !== undefined && { cpuVendor }) };
  const { model, features } = claim?.cpu ?? resolveCpu(definition.cpu);
  if (model === "host") return { ...host, cpu: { model, features: cpuFeatures } };
  // A guest that has not been reported yet, or that has only a part of its model, may use anything that its node has.
  const isUnknown = model === null ? hardwareAccelerated : model !== GENERIC_CPU_MODEL && cpuModels?.includes(model) === false;
  if (isUnknown) return { ...host, cpu: { model: null, features: cpuFeatures } };
  // QEMU adds some features by itself, which no node lists.
  const offered = new Set(cpuFeatures);
  return { ...host, cpu: { model: model === GENERIC_CPU_MODEL ? null : model, features: features.filter((name) => offered.has(name)) } };
}

/** Why the node cannot continue a guest with these needs, or null. */
export function checkCpuNeeds({ hardwareAccelerated, cpuModel, cpuVendor, cpu }: CpuNeeds, info: NodeInfo): string | null {
  // An emulated guest stays emulated wherever it continues.
  if (hardwareAccelerated && !info.hardwareAccelerated) return "node uses emulation, but the VM was started with hardware virtualization";
  // The vendors differ in system calls and registers, whatever the model says.
  if (cpuVendor !== undefined && info.cpuVendor !== cpuVendor)
    return `node's CPU is from ${info.cpuVendor ?? "an unknown vendor"}, but the VM was started on one from ${cpuVendor}`;
  if (cpu?.model === "host" && info.cpuModel !== cpuModel)
    return `node has ${info.cpuModel}, but the VM was started with the host CPU ${cpuModel}`;
  const missing = cpu === undefined ? null : checkCpuSupport(cpu, info);
  return missing === null ? null : `${missing}, which the VM was started with`;
}

/** Why the node cannot give a guest this model or these features, or null. */
export function checkCpuSupport({ model, features }: CpuDefinition, { cpuModels, cpuFeatures }: NodeInfo): string | null {
  if (model !== null && model !== "host" && cpuModels?.includes(model) === false) return `node lacks CPU model ${model}`;
  if (cpuFeatures === undefined || features.length === 0) return null;
  const offered = new Set(cpuFeatures);
  const missing = features.filter((feature) => !offered.has(feature));
  return missing.length === 0 ? null : `node lacks CPU ${missing.length === 1 ? "feature" : "features"} ${formatList(missing)}`;
}

/** Firmware puts the 64-bit PCI window above the memory. Every CPU can address a smaller VM. */
const PCI_WINDOW_MIB = 64 * 1_024;

/** The width of the physical addresses that the guest's memory needs; 0 if any CPU will do. */
export function countAddressBits({ memoryMib, maxMemoryMib = memoryMib }: Pick<VmDefinition, "memoryMib" | "maxMemoryMib">): number {
  return maxMemoryMib < PCI_WINDOW_MIB ? 0 : Math.ceil(Math.log2(maxMemoryMib + PCI_WINDOW_MIB)) + 20;
}

/** What to do about a node that lowers the baseline. */
export function formatBaselineHint(nodeName: string): string {
  return `to keep VMs off it, run \`roost node set ${nodeName} --partition NAME\`; or give those that need a newer CPU a minimum, as in \`roost vm set VM --cpu-model x86-64-v3\``;
}

/** The flags of `roost vm create` and `roost vm set`. */
export const CPU_OPTIONS = [
  ["--cpu-model <model>", "CPU model: a libvirt model, host, a minimum such as x86-64-v3, or baseline (default: baseline)"],
  ["--cpu-features <features>", "Comma-separated CPU features that the guest needs, such as vmx or svm; `none` clears them"],
] as const;

/** Returns the keys of `cpu` in a manifest that the flags set. */
export function readCpuOptions({ cpuModel, cpuFeatures }: OptionValues<typeof CPU_OPTIONS>): Record<string, unknown> {
  return {
    ...(cpuModel !== undefined && { model: cpuModel }),
    ...(cpuFeatures !== undefined && { features: cpuFeatures === "none" ? [] : splitList(cpuFeatures) }),
  };
}
