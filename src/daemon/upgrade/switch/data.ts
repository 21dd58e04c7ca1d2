/**
 * The data directory during a switch. The migrated state is written beside the old one. One durable write of the identity, which has the
 * directory's format, then switches the node: from then on the old binary refuses the directory. The renames that follow can be repeated.
 */
import { existsSync } from "node:fs";
import { mkdir, readFile, rename } from "node:fs/promises";
import { join } from "node:path";
import { deferAsync } from "../../../base/defer.ts";
import { syncPath, writeDurably } from "../../../base/files/atomic-write.ts";
import { removeTree } from "../../../base/files/runtime-dirs.ts";
import { type Identity, readIdentity, updateIdentity, writeIdentity } from "../../../cluster/joining/identity.ts";
import { StateDb } from "../../../cluster/persistence/state-db.ts";
import { sliceRows } from "../../../cluster/persistence/state-rows.ts";
import type { StopReport } from "../../../model/upgrade/switch.ts";
import type { Entry } from "../../../raft/core/types.ts";
import { LevelLog } from "../../../raft/storage/leveldb.ts";
import { PROGRAM_LEVEL } from "../../../state/feature-levels.ts";
import type { Position, State } from "../../../state/state.ts";
import { upgradeDir } from "../paths.ts";

/** What belongs to one level. */
export const LEVEL_FILES = ["raft", "raft.acked", "state"] as const;
const IDENTITY_FILE = "identity.json";

const nextStatePath = (data: string): string => join(upgradeDir(data), "next-state");
const previousPath = (data: string): string => join(upgradeDir(data), "previous-level");

export async function hasSwitchedData(data: string): Promise<boolean> {
  return (await readIdentity(data))?.format === PROGRAM_LEVEL;
}

/** @param db the old state in `data`. While it is open, no old agent can start. */
export async function readStopReport(data: string, db: StateDb, { nodeId, peerId }: Identity): Promise<StopReport> {
  const { index: appliedIndex, term: appliedTerm, membership } = await db.readPosition();
  const log = await LevelLog.open(join(data, "raft"));
  await using _ = deferAsync(() => log.close());
  const lastIndex = log.lastIndex();
  const firstIndex = Math.max(appliedIndex + 1, log.firstIndex());
  const unapplied = firstIndex > lastIndex ? [] : log.entries(firstIndex, lastIndex + 1, Infinity);
  const isChange = ({ kind }: Entry): boolean => kind !== "empty" && kind !== "refused";
  const lastChangeIndex = Array.isArray(unapplied) ? (unapplied.findLast(isChange)?.index ?? firstIndex - 1) : lastIndex;
  const term = Math.max(log.initialState().hardState.term, appliedTerm);
  return { nodeId, peerId, appliedIndex, membership, lastIndex, lastTerm: Number(log.term(lastIndex)), lastChangeIndex, term };
}

export async function writeNextState(data: string, state: State, position: Position): Promise<void> {
  await removeTree(nextStatePath(data));
  await mkdir(nextStatePath(data), { recursive: true, mode: 0o700 });
  await using db = await StateDb.open(nextStatePath(data));
  await db.replace(position, sliceRows(state), () => {});
  await syncPath(upgradeDir(data));
}

/** The point of no return. Call `finishSwitch` once the old state is closed. */
export async function recordSwitch(data: string, identity: Identity): Promise<void> {
  await removeTree(previousPath(data));
  await mkdir(previousPath(data), { mode: 0o700 });
  await writeDurably(join(previousPath(data), IDENTITY_FILE), await readFile(join(data, IDENTITY_FILE)));
  await syncPath(upgradeDir(data));
  await writeIdentity(data, { ...identity, switching: "forward" });
}

/** Puts the migrated state in place. A start after a crash calls it again. */
export async function finishSwitch(data: string, { switching: _, ...identity }: Identity): Promise<Identity> {
  if (existsSync(nextStatePath(data))) {
    for (const name of LEVEL_FILES) await move(data, previousPath(data), name);
    await rename(nextStatePath(data), join(data, "state"));
    for (const directory of [data, upgradeDir(data)]) await syncPath(directory);
  }
  await writeIdentity(data, identity);
  return identity;
}

/** The saved identity would not tell: a node that loses power just before it switches has one too. */
export function hasPreviousLevel(data: string): boolean {
  return existsSync(join(previousPath(data), "state"));
}

/** Undoes the switch. The identity is marked first and replaced last, so that a start after a crash calls this again. */
export async function restorePreviousLevel(data: string): Promise<void> {
  await updateIdentity(data, { switching: "back" });
  for (const name of LEVEL_FILES.toReversed()) {
    if (!existsSync(join(previousPath(data), name))) continue;
    await removeTree(join(data, name));
    await move(previousPath(data), data, name);
  }
  await move(previousPath(data), data, IDENTITY_FILE);
}

/** Once the new level is in use, nothing returns to these files, and they hold secrets that may be replaced. */
export async function deletePreviousLevel(data: string): Promise<void> {
  await removeTree(previousPath(data));
}

async function move(from: string, to: string, name: string): Promise<void> {
  if (existsSync(join(from, name))) await rename(join(from, name), join(to, name));
  for (const directory of [to, from]) await syncPath(directory);
}
