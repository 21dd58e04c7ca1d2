/**
 * Generation marks next to volumes: one file `OWNER.generation-N` per generation, so no lock is needed. Each node adds its own mark and then
 * lists the others. If two nodes race, at least the one with the lower generation sees the higher one and gives up.
 */
import { join } from "node:path";
import { readdir, readFile, syncDirectory, unlinkIfExists } from "../../base/files/no-follow.ts";
import { damaged, nullIfMissing } from "../../base/errors.ts";
import { parseJsonFields } from "../../base/text/input-shape.ts";
import { staleError } from "../errors.ts";
import { writeAtomically } from "./atomic-files.ts";
import type { GenerationMarks, Mark, VolumeRecord } from "../generation-marks.ts";
import { checkVolumeName } from "../names.ts";
import type { ReservedDir } from "./reserve.ts";

interface MarkDir {
  directory: string;
  poolName: string;
  nodeId: string;
}

interface MarkFile {
  nodeId: string;
  volumes: string[];
  making: Record<string, string>;
}

export function createFileMarks(dir: ReservedDir, nodeId: string, poolName: string): GenerationMarks {
  const run = async <T>(verb: string, owner: string, act: (at: MarkDir) => Promise<T>): Promise<T> => {
    checkVolumeName(owner);
    return await dir.withPool(`${verb} the generation marker file for ${owner}`, () => act({ directory: dir.path, poolName, nodeId }));
  };
  return {
    async add(owner, generation, abandonedUpTo) {
      const mark = await dir.reserve.use(() => run("adding", owner, (at) => addMark(at, owner, generation, abandonedUpTo)));
      await dir.reserve.update();
      return mark;
    },
    check: (owner, generation, need) => run("checking", owner, (at) => checkMark(at, owner, generation, need)),
    read: (owner, generation) => run("reading", owner, (at) => getMark(at, owner, generation)),
    record: (owner, generation, record) =>
      dir.reserve.use(() => run("updating", owner, (at) => recordVolumes(at, owner, generation, record))),
    async remove(owner, generation) {
      await run("removing", owner, (at) => removeMarks(at, owner, generation));
      await dir.reserve.update();
    },
    async list() {
      const names = await dir.withPool("listing generation marker files", () => readdir(dir.path));
      return names.filter(isMarkName).map((name) => {
        const at = name.lastIndexOf(".");
        return { owner: name.slice(0, at), generation: Number(/\d+$/.exec(name.slice(at))?.[0]) };
      });
    },
  };
}

/**
 * Adds this node's mark. Throws `conflict` if its generation is too old. The mark of one earlier generation is kept for messages.
 * @param abandonedUpTo marks above `generation` and up to this one are removed (see `GenerationMarks.add`)
 */
async function addMark(at: MarkDir, owner: string, generation: number, abandonedUpTo = generation): Promise<Mark> {
  const before = (await listGenerations(at, owner)).filter((n) => n !== generation);
  requireCurrent(at, owner, Math.max(generation, abandonedUpTo), before);
  const abandoned = before.filter((n) => n > generation);
  const below = before.findLast((n) => n < generation);
  const last = below === undefined ? null : await readMark(at, owner, below);
  // A second abandoned migration has pruned this node's own mark, so only the abandoned marks still list the volumes.
  const newest = abandoned.at(-1);
  const inherited = newest === undefined ? last : await readMark(at, owner, newest);
  const fresh: MarkFile = { nodeId: at.nodeId, volumes: inherited?.volumes ?? [], making: {} };
  await writeAtomically(join(at.directory, markName(owner, generation)), formatMark(fresh), at.nodeId);
  for (const n of abandoned) await unlinkIfExists(join(at.directory, markName(owner, n)));

  const all = await listGenerations(at, owner);
  requireCurrent(at, owner, generation, all);
  const own = await readMark(at, owner, generation);
  if (own === null) throw staleError(`the marker file for generation ${generation} of ${owner} was removed`);
  if (own.nodeId !== at.nodeId)
    throw staleError(
      `node ${own.nodeId} already owns generation ${generation} of ${owner}, according to the marker file in pool ${JSON.stringify(at.poolName)}`,
    );
  for (const old of all) {
    if (below !== undefined && old < below) await unlinkIfExists(join(at.directory, markName(owner, old)));
  }
  return {
    owner,
    generation,
    nodeId: at.nodeId,
    volumes: [...new Set([...own.volumes, ...(last?.volumes ?? [])])],
    making: own.making,
    previous: below === undefined || last === null ? null : { generation: below, nodeId: last.nodeId },
  };
}

/** Throws `conflict` if there is a mark of a higher generation; with `own` also if there is none of this one. */
async function checkMark(at: MarkDir, owner: string, generation: number, need: "own" | "none above"): Promise<void> {
  const all = await listGenerations(at, owner);
  requireCurrent(at, owner, generation, all);
  if (need === "own" && !all.includes(generation))
    throw staleError(`pool ${JSON.stringify(at.poolName)} no longer has a marker file for generation ${generation} of ${owner}`);
}

/** The mark as it is; null if there is none. */
async function getMark(at: MarkDir, owner: string, generation: number): Promise<Mark | null> {
  const own = await readMark(at, owner, generation);
  if (own === null) return null;
  const below = (await listGenerations(at, owner)).findLast((n) => n < generation);
  const last = below === undefined ? null : await readMark(at, owner, below);
  return { owner, generation, ...own, previous: below === undefined || last === null ? null : { generation: below, nodeId: last.nodeId } };
}

/** Replaces the lists in this node's own mark. No other node writes this file. */
async function recordVolumes(at: MarkDir, owner: string, generation: number, { volumes, making }: VolumeRecord): Promise<void> {
  await checkMark(at, owner, generation, "own");
  const now = await readMark(at, owner, generation);
  const next = formatMark({ nodeId: at.nodeId, volumes: [...volumes], making: { ...making } });
  if (now !== null && formatMark(now) === next) return;
  await writeAtomically(join(at.directory, markName(owner, generation)), next, at.nodeId, { replace: true });
}

/** Deletes the owner's marks up to this generation. Throws `conflict` if there is a higher one. */
async function removeMarks(at: MarkDir, owner: string, generation: number): Promise<void> {
  const all = await listGenerations(at, owner);
  requireCurrent(at, owner, generation, all);
  for (const n of all) await unlinkIfExists(join(at.directory, markName(owner, n)));
  if (all.length > 0) await syncDirectory(at.directory);
}

function markName(owner: string, generation: number): string {
  return `${owner}.generation-${generation}`;
}

/** True for the file names of marks, which are not volumes. */
export function isMarkName(name: string): boolean {
  return /\.generation-\d+$/.test(name);
}

/** Ascending. */
async function listGenerations(at: MarkDir, owner: string): Promise<number[]> {
  const prefix = `${owner}.generation-`;
  const found: number[] = [];
  for (const name of await readdir(at.directory)) {
    if (!name.startsWith(prefix)) continue;
    const text = name.slice(prefix.length);
    if (/^\d{1,16}$/.test(text)) found.push(Number(text));
  }
  return found.sort((a, b) => a - b);
}

async function readMark(at: MarkDir, owner: string, generation: number): Promise<MarkFile | null> {
  const path = join(at.directory, markName(owner, generation));
  const text = await nullIfMissing(readFile(path));
  if (text === null) return null;
  const parsed = parseMark(text.toString());
  if (parsed === null)
    throw damaged(`the generation marker file ${path}`, "check which node is running the VM, then delete the file manually");
  return parsed;
}

function formatMark({ nodeId, volumes, making }: MarkFile): string {
  return JSON.stringify({ nodeId, volumes, making: Object.keys(making), stamps: Object.values(making) });
}

function parseMark(text: string): MarkFile | null {
  const { nodeId, volumes, making, stamps: stored } = parseJsonFields(text);
  if (typeof nodeId !== "string" || !isStringArray(volumes) || !isStringArray(making)) return null;
  const stamps = isStringArray(stored) ? stored : [];
  // Without a stamp, the volume may not be the one that was created, so a rollback never deletes it.
  return { nodeId, volumes, making: Object.fromEntries(making.map((name, i) => [name, stamps[i] ?? ""])) };
}

function isStringArray(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((name) => typeof name === "string");
}

function requireCurrent(at: MarkDir, owner: string, generation: number, all: readonly number[]): void {
  const highest = all.at(-1);
  if (highest === undefined || highest <= generation) return;
  throw staleError(
    `pool ${JSON.stringify(at.poolName)} has a marker file for generation ${highest} of ${owner}, but this node is still on generation ${generation}`,
  );
}
