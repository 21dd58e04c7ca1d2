/**
 * A state backup that only the recovery key opens (docs/reference/backup-format.md). Each part of the plain file is compressed, sealed and framed
 * again, so that damage can be found without the key. The plain file's own hash proves that the parts belong together.
 */
import { zstdCompressSync, zstdDecompressSync } from "node:zlib";
import type { Steps } from "../../base/async/steps.ts";
import { type KeyPair, openSealedBytes, sealBytes } from "../../base/crypto/sealed-box.ts";
import { invalid } from "../../base/errors.ts";
import { ignoring } from "../../base/failures.ts";
import { FrameReader, FrameWriter, SEALED_STATE_BACKUP_MAGIC } from "../../base/files/framed-file.ts";
import type { TableSnapshot } from "./digest.ts";
import { decodeStateBackup, encodeStateBackup, type StateBackup, type StateBackupHeader } from "./state-backup.ts";

const CONTEXT = { use: "roost state backup", place: "" };

/** @param recoveryKey its public half */
export function* sealStateBackup(head: StateBackupHeader, tables: readonly TableSnapshot[], recoveryKey: string): Steps<Buffer> {
  const writer = new FrameWriter();
  const frames = [writer.begin(SEALED_STATE_BACKUP_MAGIC)];
  for (const part of encodeStateBackup(head, tables)) {
    frames.push(writer.frame(sealBytes(recoveryKey, zstdCompressSync(part), CONTEXT)));
    yield;
  }
  return Buffer.concat([...frames, writer.end()]);
}

/** @throws RoostError `invalid` if it is for another key, or as `decodeStateBackup` */
export async function openSealedStateBackup(file: Uint8Array, what: string, recoveryKey: KeyPair): Promise<StateBackup> {
  const reader = new FrameReader(what, SEALED_STATE_BACKUP_MAGIC);
  const boxes = reader.push(file);
  reader.finish();
  const parts = boxes.map((box) => {
    const compressed = ignoring("Error", () => openSealedBytes(recoveryKey, Buffer.from(box), CONTEXT));
    if (compressed !== undefined) return zstdDecompressSync(compressed);
    throw invalid("recovery_key", `does not open ${what}: it is mistyped, belongs to another cluster, or was not the current key then`);
  });
  return await decodeStateBackup(parts, what, [recoveryKey]);
}
