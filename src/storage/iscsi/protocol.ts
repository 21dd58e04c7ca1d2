/** The requests that nodes send to a storage node, and who may send them. They name volumes, never paths. */
import { invalid } from "../../base/errors.ts";
import { flag, type Infer, list, nullable, object, oneOf, record, text, tuple, validateSchema, wholeNumber } from "../../base/schema.ts";
import { findClaimedVm, formatStagingPrefix, getNodeAccess, getVmAccess, mayMark, mayRecord } from "./access.ts";
import type { Pool } from "../../model/pool/pool.ts";
import type { View } from "../../model/view.ts";

const none = nullable(flag);
const holder = { owner: text, generation: wholeNumber };
const volume = object({ name: text, format: oneOf("raw"), sizeBytes: wholeNumber, allocatedBytes: wholeNumber });
const volumeRecord = { volumes: list(text), making: record(text) };
const mark = object({ ...holder, ...volumeRecord, nodeId: text, previous: nullable(object({ generation: wholeNumber, nodeId: text })) });

/** The schemas of each operation's parameters and result. */
export const OPERATIONS = {
  status: [object({}), object({ available: flag, problem: text, totalBytes: wholeNumber, freeBytes: wholeNumber })],
  list: [object({}), list(volume)],
  stat: [object({ name: text }), nullable(volume)],
  /** Creates an unfinished volume, empty or as a copy of the volume behind one of the caller's targets. `run` identifies the caller's process. */
  stage: [object({ run: text, sizeBytes: nullable(wholeNumber), target: nullable(text), compare: flag }), volume],
  /** Returns the stamp of an unfinished volume. */
  stamp: [object({ staged: text }), text],
  publish: [object({ staged: text, name: text }), volume],
  resize: [object({ name: text, sizeBytes: wholeNumber, isInUse: flag }), volume],
  delete: [object({ name: text, stamp: nullable(text) }), flag],
  attach: [
    object({ name: text, holder: nullable(object(holder)), exclusive: flag, isWritable: flag }),
    object({ target: text, password: text }),
  ],
  detach: [object(holder), none],
  fence: [object(holder), none],
  addMark: [object({ ...holder, abandonedUpTo: wholeNumber }), mark],
  checkMark: [object({ ...holder, need: oneOf("own", "none above") }), none],
  readMark: [object(holder), nullable(mark)],
  recordMark: [object({ ...holder, ...volumeRecord }), none],
  removeMarks: [object(holder), none],
  listRecords: [object({}), list(text)],
  readRecords: [object({ names: list(text) }), list(tuple(text, text))],
  writeRecords: [object({ texts: list(tuple(text, nullable(text))) }), none],
} as const;

export type Operation = keyof typeof OPERATIONS;
export type Params<Op extends Operation> = Infer<(typeof OPERATIONS)[Op][0]>;
export type Result<Op extends Operation> = Infer<(typeof OPERATIONS)[Op][1]>;
export type StorageRequest = { [Op in Operation]: { operation: Op; params: Params<Op> } }[Operation];

/** Throws `invalid`. */
export function parseRequest(operation: string, json: string): StorageRequest {
  if (!Object.hasOwn(OPERATIONS, operation)) throw invalid("operation", "is not known to this version");
  return { operation, params: parseValue(operation as Operation, 0, json) } as StorageRequest;
}

export function parseResult<Op extends Operation>(operation: Op, json: string): Result<Op> {
  return parseValue(operation, 1, json) as Result<Op>;
}

function parseValue(operation: Operation, part: 0 | 1, json: string): unknown {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch {
    throw invalid(operation, "expected JSON");
  }
  const problem = validateSchema(OPERATIONS[operation][part], value);
  if (problem !== null) throw invalid(operation, problem);
  return value;
}

/** True if the state gives the node a reason for the request. */
export function isAuthorized(view: View, nodeId: string, pool: Pool, { operation, params }: StorageRequest): boolean {
  const node = view.nodes.get(nodeId);
  if (node === undefined || node.state === "removed" || node.witness === true) return false;
  const getAccess = (name: string) => getNodeAccess(view, nodeId, pool.name, name);
  switch (operation) {
    // These reveal no more than the state does, or concern only what the caller has been given.
    case "status":
    case "list":
    case "stat":
    case "checkMark":
    case "readMark":
    case "listRecords":
    case "readRecords":
    case "detach":
    case "stage":
      return true;
    case "stamp":
      return params.staged.startsWith(formatStagingPrefix(nodeId));
    case "publish":
      return params.staged.startsWith(formatStagingPrefix(nodeId)) && getAccess(params.name) === "write";
    case "resize":
    case "delete":
      return getAccess(params.name) === "write";
    case "attach": {
      const vm = params.holder && findClaimedVm(view, nodeId, params.holder);
      const access = vm === null ? getAccess(params.name) : vm && getVmAccess(view, vm, pool.name, params.name);
      return access === "write" || (access === "read" && !params.isWritable && (vm === null || !params.exclusive));
    }
    // The target of a live migration has a claim too, but must not cut off the source.
    case "fence":
      return findClaimedVm(view, nodeId, params)?.claim?.nodeId === nodeId;
    case "addMark":
      return mayMark(view, nodeId, params.owner, Math.max(params.generation, params.abandonedUpTo));
    case "recordMark":
    case "removeMarks":
      return mayMark(view, nodeId, params.owner, params.generation);
    case "writeRecords":
      return params.texts.every(([name]) => mayRecord(view, nodeId, pool, name));
  }
}
