/** The CPU of a running domain, as libvirt has completed it, and its check when the guest continues in another QEMU. */
import { precondition } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/words.ts";
import type { GuestCpu } from "../../../model/vm/records.ts";
import { findChild, getAttributes, parseDomain, textContent } from "./elements.ts";

/** Every version of QEMU derives these from the topology, but only 10.0 and later report them. libvirt takes that for another CPU. */
const TOPOLOGY_FEATURES = /<feature policy=["']\w+["'] name=["'](?:ht|cmp_legacy)["']\/>/g;

function listFeatures(xml: string, policy: "require" | "disable"): string[] {
  return xml.replaceAll(TOPOLOGY_FEATURES, "").match(new RegExp(`(?<=<feature policy=["']${policy}["'] name=["'])[^"']+`, "g")) ?? [];
}

export function readGuestCpu(xml: string): GuestCpu {
  const domain = parseDomain(xml);
  const cpu = findChild(domain, "cpu");
  const isNamed = cpu !== undefined && getAttributes(cpu)["@_mode"] === "custom";
  const model = (isNamed && textContent(findChild(cpu, "model"))) || "host";
  return { kvm: getAttributes(domain)["@_type"] === "kvm", model, features: listFeatures(xml, "require").toSorted() };
}

/** Turns off libvirt's check in the XML or cookie of an incoming guest. The caller must use `requireSameCpu` instead. */
export function skipCpuCheck(xml: string): string {
  return xml
    .replaceAll(TOPOLOGY_FEATURES, "")
    .replaceAll(/<cpu [^<>]*/g, (tag) => tag.replaceAll(/(?<=check=["'])(?:full|partial)/g, "none"));
}

/**
 * QEMU leaves out the features that a host lacks, and libvirt then lists them as disabled. The guest would crash when it uses one.
 * @param before the XML and the cookie that the guest came with
 * @param now the XML of the domain here, which has not run yet
 */
export function requireSameCpu(before: string, now: string): void {
  const known = listFeatures(before, "disable");
  const required = listFeatures(before, "require");
  // libvirt 10 added the details of VMX to its Intel models. It lists them as disabled here, but not in what it sends.
  const wasUsed = (feature: string): boolean => (feature.startsWith("vmx-") ? required.includes(feature) : !known.includes(feature));
  const lost = listFeatures(now, "disable").filter(wasUsed);
  const why = `this node lacks CPU features that the guest is using: ${formatList(lost)}`;
  if (lost.length > 0) throw precondition("cpu-features-missing", why, "stop the VM, then start it here");
}
