/** What snapshots and backups can leave behind, and the repairs that `roost doctor --fix` offers. Pure. */
import { formatBytes, formatDuration } from "../../base/units.ts";
import { getSettings } from "../placement/constraints.ts";
import { canAdoptExpectedFile, findReclaimer, isAdoptable } from "./orphans.ts";
import { findPoolByName, hasFiles } from "../pool/pool.ts";
import type { View } from "../view.ts";
import { findOrphanedFiles, type Inspection, type Leftover, type OrphanedFile } from "./doctor.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { hasNewerRecord } from "./recovery.ts";
import { recoveredVolumeName } from "../volume/newer-data.ts";
import { hasInheritedVolumes } from "../pool/backing.ts";

export type Repair = { finding: Finding; description: string } & (
  | { kind: "on-node"; nodeId: string; leftover: Leftover }
  | { kind: "adopt"; file: OrphanedFile }
);

const FIX = "run `roost doctor --fix`";

/** Orphaned volumes are findings of `diagnose`. */
export function leftoverFindings(view: View, inspections: readonly Inspection[]): Finding[] {
  return listNodeRepairs(view, inspections).map(({ finding }) => finding);
}

export function listRepairs(view: View, inspections: readonly Inspection[]): Repair[] {
  const keep = formatDuration(getSettings(view)["trash.keepMs"]);
  const isInherited = ({ pool }: { pool: string }): boolean => hasInheritedVolumes(findPoolByName(view, pool));
  // After a recovery, an admin may want a file as a volume, to choose between it and the one in the state.
  const awaitsTakeOver = ({ name }: OrphanedFile): boolean => view.cluster?.recoveredAtMs === undefined && hasNewerRecord(view, name);
  const adoptions = findOrphanedFiles(view, inspections)
    .filter((file) => !awaitsTakeOver(file))
    .filter(
      (file) => canAdoptExpectedFile(view, file) || isAdoptable(view, file.pool, file.name) || findReclaimer(view, file.pool, file.name),
    )
    .map((file): Repair => {
      const owner = findReclaimer(view, file.pool, file.name)?.definition.name;
      if (owner !== undefined)
        return {
          kind: "adopt",
          file,
          finding: file.finding,
          description: `Give ${file.name} in ${file.finding.where} back to VM ${owner}`,
        };
      const description =
        file.finding.code === "newer-data" || isInherited(file)
          ? `Register ${file.name} in ${file.finding.where} as volume ${recoveredVolumeName(file.name)}`
          : `Move volume ${file.name} in ${file.finding.where} to the trash, which deletes it after ${keep}`;
      return { kind: "adopt", file, finding: file.finding, description };
    });
  return [...listNodeRepairs(view, inspections), ...adoptions];
}

function listNodeRepairs(view: View, inspections: readonly Inspection[]): Repair[] {
  return inspections.flatMap(({ nodeId, leftovers = [] }) =>
    leftovers.flatMap((leftover): Repair[] => {
      const described = describeLeftover(view, view.nodes.get(nodeId)?.name ?? nodeId, leftover);
      return described === null ? [] : [{ kind: "on-node", nodeId, leftover, ...described }];
    }),
  );
}

/** Null if its object no longer exists, or if a newer node reported an unknown kind. */
function describeLeftover(view: View, where: string, { kind, id, bytes }: Leftover): Pick<Repair, "finding" | "description"> | null {
  const isOfPool = kind === "scratch" || kind === "checkpoints";
  const name = isOfPool ? view.pools.get(id)?.name : view.vms.get(id)?.definition.name;
  if (name === undefined) return null;
  const common = { where, ...findingSubject(isOfPool ? "pool" : "vm", name), do: FIX };
  switch (kind) {
    case "scratch":
      return {
        finding: {
          code: "scratch-files",
          severity: "warning",
          ...common,
          what: `interrupted copies or backups left ${formatBytes(bytes)} behind`,
        },
        description: `Delete the unused scratch files in pool ${name} on ${where}`,
      };
    case "checkpoints": {
      const what = "its volumes have snapshots that only deleted backups or replicas needed, and that keep overwritten data allocated";
      return {
        finding: {
          code: "stale-snapshots",
          severity: "warning",
          ...common,
          what,
          do: `wait ten minutes for roost to delete them, or ${FIX}`,
        },
        description: `Delete the snapshots of deleted backups in pool ${name}`,
      };
    }
    case "bitmaps": {
      const what = "its QEMU process was killed, so the record of changed blocks is incomplete; its next backup will read whole disks";
      return {
        finding: { code: "broken-bitmap", severity: "warning", ...common, what },
        description: `Remove the broken bitmaps of VM ${name}`,
      };
    }
    case "quiesced": {
      const what = "its file systems are still frozen, so the guest cannot write to them";
      const todo = `${FIX}; if the guest agent is not responding, run \`roost vm restart ${name} --force\``;
      return {
        finding: { code: "guest-quiesced", severity: "error", ...common, what, do: todo },
        description: `Thaw the file systems of VM ${name}`,
      };
    }
    default:
      return null;
  }
}

/** Not a problem: directories with VM disks in which every snapshot and clone is a full copy. */
export function reflinkHints(view: View): Finding[] {
  const statuses = [...view.nodes.values()].flatMap((node) => (node.state === "removed" ? [] : (node.info?.pools ?? [])));
  const used = new Set([...view.volumes.values()].flatMap(({ pool, vmId }) => (vmId === null ? [] : pool)));
  return [...view.pools.values()]
    .filter(hasFiles)
    .filter(({ id, name }) => used.has(name) && statuses.some(({ poolId, reflink }) => poolId === id && reflink === false))
    .map(({ name }) => ({
      code: "no-reflink",
      severity: "warning",
      where: "cluster",
      ...findingSubject("pool", name),
      what: `pool ${name} does not support reflinks, so its snapshots and clones are full copies`,
      do: "use XFS or btrfs to make them instant (see `roost docs pools`)",
    }));
}
