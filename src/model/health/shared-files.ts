/** Files that VMs share in a way that roost refuses today (../volume/uses.ts). Only data from release 0.1.0 has any. Pure. */
import { cachePerView } from "../frozen-view.ts";
import { isLocalPool } from "../volume/disk-transfer.ts";
import { isCompatible, listVmUses, type Use } from "../volume/uses.ts";
import { type Finding, findingSubject } from "./finding.ts";

export const sharedFileFindings = cachePerView((view): Finding[] => {
  const uses = [...view.vms.values()].flatMap((vm) => listVmUses(view, vm));
  return [...Map.groupBy(uses, ({ sourceId }) => sourceId).values()].flatMap((sharers) => {
    const writers = sharers.filter(({ access }) => access !== "read");
    const borrowers = new Map(sharers.filter(({ source }) => source !== undefined).map((use) => [use.holder.id, use]));
    return [...borrowers.values()].flatMap((use) => {
      const isLocal = isLocalPool(view, use.source!.reference.split("/", 1)[0]!);
      const writer = writers.find((other) => other.holder.id !== use.holder.id && !isCompatible(other, use, isLocal));
      return writer === undefined ? [] : describeSharing(use, writer);
    });
  });
});

function describeSharing({ holder: { name }, source }: Use, writer: Use): Finding {
  const { reference, slot, kind } = source!;
  const remedy = kind === "boot" ? `give it another ${slot}` : `remove the disk with \`roost vm set ${name} --remove-disk ${slot}\``;
  return {
    code: "shared-file",
    severity: "warning",
    where: "cluster",
    ...findingSubject("vm", name),
    item: reference,
    what: `it uses ${reference}, which VM ${writer.holder.name} writes to, so the two cannot run at the same time`,
    do: `${remedy}; if it needs the data, give it a copy from \`roost volume clone\``,
  };
}
