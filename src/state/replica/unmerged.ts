/** A file that leaves a replica may lack its last sync, or have only a part of it, until its node has merged that (`Volume.unmergedSync`). */
import { precondition } from "../../base/errors.ts";
import { nodeName } from "../../model/node/name.ts";
import { type Volume, volumeName } from "../../model/volume/volume.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

export function recordMerge(tx: Transaction, { volumeId }: Command<"replica.merged">): CommandResult {
  const volume = tx.get("volumes", volumeId);
  if (volume?.unmergedSync === undefined || volume.nodeId !== tx.envelope.origin) return { ids: [] };
  const { unmergedSync: _, ...merged } = volume;
  tx.put("volumes", volumeId, { ...merged, revision: tx.index });
  return { ids: [volumeId] };
}

export function requireMerged(tx: Transaction, volume: Volume): void {
  if (volume.unmergedSync === undefined) return;
  throw precondition(
    "volume-not-ready",
    `volume ${volumeName(volume)} was a disk replica, and node ${nodeName(tx.state, volume.nodeId)} has yet to merge its last sync`,
    "try again in a moment; if the node, its pool or the file is unavailable, `roost doctor` says so",
  );
}
