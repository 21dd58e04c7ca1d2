/** Gives an orphaned file a row in the trash, so that it can still be restored before it is deleted. After a recovery, it becomes a volume. */
import { invalid, precondition } from "../../base/errors.ts";
import { canAdoptExpectedFile, findReclaimer, isAdoptable } from "../../model/health/orphans.ts";
import { deriveVolumeId, isGeneratedFileName } from "../../model/volume/names.ts";
import type { Volume } from "../../model/volume/volume.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { isNameTaken } from "./names.ts";
import { getVolumePool } from "./volumes.ts";
import { chooseFormat } from "../../model/pool/pool.ts";
import { locateKnownFiles } from "../../model/health/doctor.ts";
import { hasNewerRecord } from "../../model/health/recovery.ts";
import { formatCount } from "../../base/text/words.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import { recoveredVolumeName } from "../../model/volume/newer-data.ts";
import { hasInheritedVolumes } from "../../model/pool/backing.ts";
import { rehomeVm } from "../node/inherited-pools.ts";

export function adoptOrphan(tx: Transaction, command: Command<"volume.adopt-orphan">): CommandResult {
  const { pool, file, nodeId, sizeBytes, hasIncrement = false } = command;
  // The name was reported by a node.
  if (!isGeneratedFileName(file)) throw invalid("file", `${JSON.stringify(file)} is not the name of a disk file`);
  const { shared } = getVolumePool(tx, { pool });
  const owner = findReclaimer(tx.state, pool, file);
  if (owner !== undefined && !shared) {
    rehomeVm(tx, owner, tx.requireNode(nodeId).id);
    return { ids: [] };
  }
  const isKept =
    tx.requireCluster().recoveredAtMs !== undefined || hasInheritedVolumes(getVolumePool(tx, { pool })) || hasNewerRecord(tx.state, file);
  const homes = locateKnownFiles(tx.state).get(`${pool}/${file}`) ?? [];
  const isExpectedHere = homes.some((home) => shared || (home ?? nodeId) === nodeId);
  if (isExpectedHere || !(canAdoptExpectedFile(tx.state, { pool, name: file, nodeId }) || isAdoptable(tx.state, pool, file)))
    throw precondition("not-an-orphan", `${pool}/${file} belongs to a VM or a volume`);
  const wanted = recoveredVolumeName(file);
  const name = isNameTaken(tx, DEFAULT_VDC, wanted) ? `${wanted}-${tx.index % 10_000}` : wanted;
  const volume: Volume = {
    id: deriveVolumeId(`orphan/${tx.index}`),
    pool,
    file,
    nodeId: shared ? null : tx.requireNode(nodeId).id,
    sizeBytes: sizeBytes === 0 ? null : sizeBytes,
    format: chooseFormat(getVolumePool(tx, { pool }), file.endsWith(".raw") ? "raw" : "qcow2"),
    vdc: DEFAULT_VDC,
    vmId: null,
    role: { kind: "standalone" },
    wasOrphan: true,
    ...(hasIncrement && !shared && { unmergedSync: 0 }),
    ...(isKept ? { name } : { removed: { vm: "", atMs: tx.atMs } }),
    state: "ready",
    source: "",
    createdAtMs: tx.atMs,
    revision: tx.index,
  };
  tx.put("volumes", volume.id, volume);
  return { ids: [volume.id] };
}

export function recordSurvey(tx: Transaction, { generation, unknownCount }: Command<"node.survey">): CommandResult {
  const node = tx.requireNode(tx.envelope.origin);
  tx.putNode({ ...node, survey: { generation, unknownCount } });
  return { ids: [node.id] };
}

/** After a recovery, the rows do not prove that the cluster storage is empty. roost cannot take it back once it has been deleted. */
export function listUnknownVolumeLosses({ state }: Transaction, { poolId }: { poolId: string }): Loss[] {
  if (state.ceph.get("self")?.isRecovered !== true) return [];
  const surveys = [...state.nodes.values()].flatMap(({ survey }) => (survey?.generation === state.cluster!.generation ? survey : []));
  if (surveys.length === 0) {
    const action = "give up the cluster storage, which no node could search for volumes that are newer than the restored state";
    return [{ id: `${poolId}/unknown`, kind: "unknown", action, rescue: "bring it back first (see `roost storage show`)" }];
  }
  // Unknown volumes only become fewer, so the lowest count is the latest.
  const count = Math.min(...surveys.map(({ unknownCount }) => unknownCount));
  const action = `give up ${formatCount(count, "volume")} in the cluster storage that the restored state does not know`;
  return count === 0
    ? []
    : [
        {
          id: `${poolId}/${count}`,
          kind: "only-copy",
          action,
          rescue: "take them over with `roost recovery finish`, or register them with `roost doctor --fix`",
        },
      ];
}
