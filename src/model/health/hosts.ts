/** Hosts that are alike where they must not be, or that differ where it matters, and what each host has found on itself. Pure. */
import { formatList } from "../../base/text/words.ts";
import { type HostIdentity, IDENTITIES } from "../node/host-identity.ts";
import { isResponsive, type Node, type NodeInfo } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import type { Inspection } from "./doctor.ts";
import type { Finding } from "./finding.ts";
import type { Problem } from "./alert.ts";

type Host = Node & { info: NodeInfo };

function listHosts(view: View): Host[] {
  return sortedRows(view.nodes).filter((node): node is Host => node.state !== "removed" && node.witness !== true && node.info !== null);
}

export function clonedHostFindings(view: View): Finding[] {
  const all = listHosts(view).flatMap(({ name, info }) => (info.identities ?? []).map((identity) => ({ ...identity, name })));
  return [...Map.groupBy(all, ({ kind, digest }) => `${kind} ${digest}`).values()].flatMap((alike): Finding | [] => {
    // Containers on one kernel may share the file itself, and are then one host to whatever reads it.
    if (new Set(alike.map(({ origin, name }) => origin ?? name)).size < 2) return [];
    const [{ kind, digest }] = alike as unknown as [HostIdentity];
    const { label, harm, fix } = IDENTITIES[kind];
    return {
      code: "host-clone",
      severity: "warning",
      where: "cluster",
      subject: `${label} ${digest.slice(0, 8)}`,
      item: label,
      what: `${formatList(alike.map(({ name }) => name))} have the same ${label}, so ${harm}`,
      do: `on all but one of them, ${fix}`,
    };
  });
}

/** What a VM may need, and what provides it. */
const FEATURES: readonly { subject: string; has: (info: NodeInfo) => boolean | undefined; needers: string; packages: string }[] = [
  { subject: "UEFI support", has: ({ firmwares }) => firmwares?.includes("uefi"), needers: "UEFI", packages: "ovmf" },
  { subject: "TPM support", has: ({ tpm }) => tpm, needers: "a TPM", packages: "swtpm swtpm-tools" },
];

/** Compares the hosts between which VMs can move. ./guest-performance.ts compares their CPUs. */
export function differingHostFindings(view: View): Finding[] {
  const groups = Map.groupBy(listHosts(view), ({ partition = "", info }) => `${partition} ${info.driver} ${info.arch}`);
  return [...groups.values()].flatMap((hosts) =>
    hosts.filter(isResponsive).flatMap((host) => [...listMissingFeatures(host, hosts), ...listMtuDifference(host, hosts)]),
  );
}

function describeDifference({ name }: Host, subject: string, what: string, todo: string): Finding {
  return { code: "host-differs", severity: "warning", where: name, subject, about: { kind: "node", name }, what, do: todo };
}

function listMissingFeatures(host: Host, hosts: readonly Host[]): Finding[] {
  return FEATURES.flatMap(({ subject, has, needers, packages }) => {
    const others = has(host.info) === true ? [] : hosts.filter(({ info }) => has(info)).map(({ name }) => name);
    const what = `VMs with ${needers} can run on ${formatList(others)}, but cannot migrate or fail over to ${host.name}`;
    return others.length === 0 ? [] : describeDifference(host, subject, what, `run \`apt install ${packages}\` on ${host.name}`);
  });
}

/** A router fragments or reports what is too large, but a switch drops it. */
function listMtuDifference(host: Host, hosts: readonly Host[]): Finding[] {
  const { link } = host.info;
  const larger = hosts.filter(({ info }) => link !== undefined && info.link?.subnet === link.subnet && info.link.mtu > link.mtu);
  if (larger[0] === undefined) return [];
  const what = `its MTU in ${link?.subnet} is ${link?.mtu}, but that of ${formatList(larger.map(({ name }) => name))} is ${larger[0].info.link?.mtu}, so large packets between their VMs are lost`;
  return [describeDifference(host, "MTU", what, "give all hosts and switch ports in that subnet the same MTU")];
}

/** The codes of `roost doctor --host` for which the cluster has a finding of its own. */
const SAME_AS: Readonly<Record<string, Finding["code"]>> = { hypervisor: "hypervisor", kvm: "emulation", guardian: "no-guardian" };

/** A host may have these on purpose: it is alone or has a fence device, is behind NAT, or leaves console logs to the agent. Where they do harm, the cluster has a finding. */
const ADVISORY: ReadonlySet<string | undefined> = new Set(["guardian", "address", "console"]);

export function hostCheckFindings(view: View, inspections: readonly Inspection[]): Finding[] {
  return listHostChecks(view, inspections).filter(({ item }) => !ADVISORY.has(item));
}

export function hostCheckHints(view: View, inspections: readonly Inspection[], findings: readonly Problem[]): Finding[] {
  const hints = listHostChecks(view, inspections).filter((one) => ADVISORY.has(one.item) && !isRepeated(one, findings));
  return hints.map((hint) => ({ ...hint, what: `${hint.where}: ${hint.what}` }));
}

/** What `roost doctor --host` finds on each node. */
function listHostChecks(view: View, inspections: readonly Inspection[]): Finding[] {
  return inspections.flatMap(({ nodeId, hostFindings = [] }) => {
    const name = view.nodes.get(nodeId)?.name ?? nodeId;
    return hostFindings.map(({ code, subject, severity, what, todo }): Finding => ({
      code: "host",
      severity: severity === "error" ? "error" : "warning",
      where: name,
      subject,
      about: { kind: "node", name },
      item: code,
      what,
      do: todo,
    }));
  });
}

/** True for the result of a host check that one of `others` repeats. */
export function isRepeated({ code, item = "", where }: Problem, others: readonly Problem[]): boolean {
  return code === "host" && Object.hasOwn(SAME_AS, item) && others.some((other) => other.where === where && other.code === SAME_AS[item]);
}
