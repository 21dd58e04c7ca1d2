/** Runs the requests for a pool whose volumes are in this node's directory. They have been authorized. */
import { randomBytes } from "node:crypto";
import { statfs } from "node:fs/promises";
import { alreadyExists, notFound, unavailable } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { formatStagingPrefix } from "./access.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { publish } from "../dir/atomic-files.ts";
import { fileStamp } from "../dir/volume-file.ts";
import { checkVolumeName } from "../names.ts";
import { unsupportedError, type VolumeInfo } from "../pool.ts";
import type { Backing } from "./backing.ts";
import { checkTgt, type Gateway, isSameLun } from "./gateway.ts";
import type { Operation, Params, Result } from "./protocol.ts";

const EXT4_MAGIC = 0xef_53;
const CHATTR_TIMEOUT_MS = 30_000;

export interface RequestContext {
  pool: Pool;
  backing: Backing;
  gateway: Gateway;
  portal: string;
  /** The calling node. */
  nodeId: string;
  signal: AbortSignal | undefined;
}

type Handlers = { [Op in Operation]: (params: Params<Op>, context: RequestContext) => Promise<Result<Op> | void> };

export const HANDLERS: Handlers = {
  async status(_params, { backing }) {
    const { available, problem, totalBytes, freeBytes } = await backing.open().status();
    const missing = checkTgt(false);
    return { available: available && missing === null, problem: missing ?? problem, totalBytes, freeBytes };
  },

  list: async (_params, { backing }) => (await backing.list()).filter(({ name }) => !name.startsWith("staged+")).map(toResult),

  async stat({ name }, { backing }) {
    const info = await backing.describe(name, (pool, file) => pool.stat(file));
    return info && toResult(info);
  },

  async stage({ run, sizeBytes, target, compare }, context) {
    const { pool, backing, gateway, nodeId, signal } = context;
    const prefix = formatStagingPrefix(nodeId);
    const leftovers = (await backing.list()).filter(({ name }) => name.startsWith(prefix) && !name.startsWith(`${prefix}${run}+`));
    for (const { name } of leftovers) await discard(name, context);
    const name = `${prefix}${run}+${randomBytes(6).toString("hex")}`;
    // The caller confirms before it has the volume published.
    const options = { signal, compare, confirm: null };
    if (target === null)
      return toResult(await backing.describe(name, (dir, file) => dir.create(file, { format: "raw", sizeBytes: sizeBytes ?? 0 }, options)));
    const source = gateway.exports.find((entry) => entry.target === target && entry.nodeId === nodeId && entry.poolId === pool.id);
    if (source === undefined) throw unavailable("export-failed", "the source of the copy is no longer exported");
    await gateway.requireUnused(source, ({ isWritable }) => isWritable);
    const from = await backing.attach(source.volume, { format: "raw", exclusive: false });
    return toResult(await backing.describe(name, (dir, file) => dir.clone(from, file, { format: "raw", sizeBytes }, options)));
  },

  stamp: ({ staged }, { backing }) => backing.run(staged, async (dir, file) => await fileStamp(await dir.file(file))),

  async publish({ staged, name }, context) {
    const { pool, backing } = context;
    checkVolumeName(name);
    const path = await backing.run(staged, (dir, file) => dir.file(file));
    const isPublished = await publish(path, backing.toFile(name));
    await discard(staged, context);
    if (!isPublished) throw alreadyExists(`volume in pool ${JSON.stringify(pool.name)}`, name);
    const info = await HANDLERS.stat({ name }, context);
    if (!info) throw notFound("volume", name);
    return info;
  },

  async resize({ name, sizeBytes, isInUse }, { pool, backing, gateway, signal }) {
    const lun = { poolId: pool.id, volume: name };
    if (!isInUse) await gateway.requireUnused(lun, () => true);
    return toResult(await gateway.whileClosed(lun, () => backing.describe(name, (dir, file) => dir.resize(file, sizeBytes, { signal }))));
  },

  async delete({ name, stamp }, context) {
    const { pool, backing, gateway, nodeId, signal } = context;
    if (name.startsWith(formatStagingPrefix(nodeId))) return await discard(name, context);
    await gateway.withdraw({ poolId: pool.id, volume: name });
    return await backing.run(name, (dir, file) => dir.delete(file, { signal, ...(stamp !== null && { stamp }) }));
  },

  async attach({ name, holder, exclusive, isWritable }, { pool, backing, gateway, nodeId, portal }) {
    const location = await backing.attach(name, { format: "raw", exclusive: false });
    if (isWritable && location.kind === "file") await makeDiscardsDurable(location.path);
    return await gateway.export({ poolId: pool.id, volume: name, nodeId, holder, isWritable, portal }, exclusive);
  },

  detach: (holder, { pool, gateway, nodeId }) => gateway.detach(pool.id, nodeId, holder),
  fence: (holder, { pool, gateway }) => gateway.fence(pool.id, holder),

  addMark: async ({ owner, generation, abandonedUpTo }, context) =>
    (await openMarks(context).add(owner, generation, abandonedUpTo)) as Result<"addMark">,
  checkMark: ({ owner, generation, need }, context) => openMarks(context).check(owner, generation, need),
  readMark: async ({ owner, generation }, context) => (await openMarks(context).read(owner, generation)) as Result<"readMark">,
  recordMark: ({ owner, generation, ...record }, context) => openMarks(context).record(owner, generation, record),
  removeMarks: ({ owner, generation }, context) => openMarks(context).remove(owner, generation),

  listRecords: (_params, { backing }) => backing.records.list(),
  readRecords: async ({ names }, { backing }) => [...(await backing.records.read(names))],
  writeRecords: ({ texts }, { backing }) => backing.records.write(new Map(texts)),
};

/** In older kernels, ext4 ignores O_SYNC when it punches a hole, so a power loss would bring back data that a running guest has zeroed. */
async function makeDiscardsDurable(path: string): Promise<void> {
  if ((await statfs(path)).type !== EXT4_MAGIC) return;
  await runProgram("chattr", ["+S", path], {
    privileges: PRIVILEGES.lunAttributes,
    files: { write: [path] },
    package: "e2fsprogs",
    timeoutMs: CHATTR_TIMEOUT_MS,
  });
}

/** Deletes the name first, so that no new export can outlast it and reach the published volume. */
async function discard(staged: string, { pool, backing, gateway }: RequestContext): Promise<boolean> {
  const isDeleted = await backing.run(staged, (dir, file) => dir.delete(file));
  await gateway.revoke(pool.id, (entry) => isSameLun(entry, { poolId: pool.id, volume: staged }));
  return isDeleted;
}

/** The directory's marks, written in the caller's name. */
function openMarks({ pool, backing, nodeId }: RequestContext) {
  return backing.createMarks(({ files }) => {
    if (files === undefined) throw unsupportedError(pool, "serving volumes");
    return files.openMarks(nodeId, pool.name);
  });
}

function toResult({ name, sizeBytes, allocatedBytes }: VolumeInfo): Result<"publish"> {
  return { name, format: "raw", sizeBytes, allocatedBytes };
}
