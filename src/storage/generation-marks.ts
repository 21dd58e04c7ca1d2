/**
 * The contract of generation marks. A node marks its generation in the storage itself before it touches an owner's volumes, so a node that the
 * cluster has given up finds the newer mark there and stops (docs/design/never-twice.md). Every implementation passes test/contract/generation-marks.ts.
 */
import { list, objectSchema, readonlyList, record, type Schema, text, wholeNumber } from "../base/schema.ts";
import { staleError } from "./errors.ts";
import { checkVolumeName } from "./names.ts";

export interface GenerationMarks {
  /**
   * Marks that this node works on the owner's volumes under this generation. Idempotent.
   * @param abandonedUpTo the generations above `generation` and up to this one can never hold a claim. Their marks are removed first.
   * @throws RoostError `conflict` if a higher generation is marked, or another node has marked the same one
   */
  add(owner: string, generation: number, abandonedUpTo?: number): Promise<Mark>;
  /** Throws `conflict` if a higher generation is marked. With `own`, also if this one is not. */
  check(owner: string, generation: number, need: "own" | "none above"): Promise<void>;
  /** Returns the mark of this generation, or null. */
  read(owner: string, generation: number): Promise<Mark | null>;
  /** Records in this node's mark which volumes the owner has, and which are about to be created. Throws `conflict` if the generation is stale. */
  record(owner: string, generation: number, record: VolumeRecord): Promise<void>;
  /** Removes all marks of the owner. Throws `conflict` if a higher generation is marked. */
  remove(owner: string, generation: number): Promise<void>;
  /** All marks. Absent if the pool cannot list them. */
  list?(): Promise<Pick<Mark, "owner" | "generation">[]>;
}

export interface VolumeRecord {
  /** The volumes that the owner is known to have, from this and earlier generations. A lost one is therefore reported, and not created again. */
  volumes: readonly string[];
  /** Stamps by volume name, each written before its volume appears. An undo may delete the volumes that this generation has created. */
  making: Readonly<Record<string, string>>;
}

export interface Mark extends VolumeRecord {
  owner: string;
  generation: number;
  nodeId: string;
  /** The previous generation, for messages about which node may still have a disk open. */
  previous: { generation: number; nodeId: string } | null;
}

/** The marks of one owner, in ascending order of generation. */
export type MarkRecord = Omit<Mark, "owner" | "previous">[];

export const markRecordSchema: Schema<MarkRecord> = list(
  objectSchema<MarkRecord[number]>({
    generation: wholeNumber,
    nodeId: text,
    volumes: readonlyList(text),
    making: record(text) as Schema<VolumeRecord["making"]>,
  }),
);

interface MarkRecords {
  read(owner: string): Promise<MarkRecord | null>;
  /** Atomic among all nodes. Returns the new record. */
  update(owner: string, change: (record: MarkRecord | null) => MarkRecord | null): Promise<MarkRecord | null>;
}

/** The marks of a pool that can replace a record atomically. */
export function createRecordedMarks(pool: string, nodeId: string, records: MarkRecords): GenerationMarks {
  const read = async (owner: string): Promise<MarkRecord> => (checkVolumeName(owner), (await records.read(owner)) ?? []);
  const update = async (owner: string, change: (marks: MarkRecord) => MarkRecord | null): Promise<MarkRecord> => {
    checkVolumeName(owner);
    return (await records.update(owner, (marks) => change(marks ?? []))) ?? [];
  };
  const where = `pool ${JSON.stringify(pool)}`;
  const check = (marks: MarkRecord, owner: string, generation: number, need: "own" | "none above"): void => {
    const highest = marks.at(-1)?.generation ?? -1;
    if (highest > generation)
      throw staleError(`${where} has a marker for generation ${highest} of ${owner}, but this node is still on generation ${generation}`);
    if (need === "own" && highest !== generation)
      throw staleError(`${where} no longer has a marker for generation ${generation} of ${owner}`);
  };

  return {
    async add(owner, generation, abandonedUpTo = generation) {
      const added = await update(owner, (marks) => {
        check(marks, owner, Math.max(generation, abandonedUpTo), "none above");
        // One earlier generation is kept for messages.
        const previous = marks.filter((mark) => mark.generation < generation).slice(-1);
        const own = marks.find((mark) => mark.generation === generation);
        if (own !== undefined && own.nodeId !== nodeId)
          throw staleError(`node ${own.nodeId} already owns generation ${generation} of ${owner}, according to the marker in ${where}`);
        return [...previous, own ?? { generation, nodeId, volumes: marks.at(-1)?.volumes ?? [], making: {} }];
      });
      return findMark(added, owner, generation)!;
    },
    check: async (owner, generation, need) => check(await read(owner), owner, generation, need),
    read: async (owner, generation) => findMark(await read(owner), owner, generation),
    async record(owner, generation, { volumes, making }) {
      await update(owner, (marks) => (check(marks, owner, generation, "own"), marks.with(-1, { generation, nodeId, volumes, making })));
    },
    async remove(owner, generation) {
      await update(owner, (marks) => (check(marks, owner, generation, "none above"), null));
    },
  };
}

function findMark(marks: MarkRecord, owner: string, generation: number): Mark | null {
  const own = marks.find((mark) => mark.generation === generation);
  const last = marks.findLast((mark) => mark.generation < generation);
  return own === undefined
    ? null
    : { owner, ...own, previous: last === undefined ? null : { generation: last.generation, nodeId: last.nodeId } };
}
