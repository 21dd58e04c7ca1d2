/** The messages between non-voters and voters. src/cluster/consensus/frames.ts puts them into frames. */
import { damaged } from "../../../base/errors.ts";
import { ignoring } from "../../../base/failures.ts";
import { exceedsDepth } from "../../../base/value-codec.ts";
import type { Membership } from "../../../model/cluster/membership.ts";
import { decodeMessage, encodeMessage } from "../../../raft/codec.ts";
import type { EntryId, Message } from "../../../raft/core/types.ts";
import type { Peer } from "../../../raft/transport/links.ts";
import { splitListen } from "../../../base/host-port.ts";

/** "Send me what is committed after the cursor", and at the same time "I have applied up to it". Repeated often. */
export interface FollowRequest {
  /** The non-voter takes a new number whenever it starts again at its cursor. It drops feeds of older sessions. */
  session: number;
  cursor: EntryId;
}

/** Who leads, as a voter knows it. */
export interface LeaderInfo {
  leader: Peer | null;
  term: number;
  /** How long ago the sender last heard the leader, ms; null: never. */
  heardAgoMs: number | null;
}

/** Consecutive committed entries. An empty feed only carries leader information. */
export interface Feed extends LeaderInfo {
  session: number;
  /** Has the form of Raft's append: `index` and `logTerm` are of the entry before `entries`. */
  append: Message;
}

/** The reply to a leader query, or to a non-voter that cannot be served: the sender's commit position and the voters. */
export interface LeaderHint extends LeaderInfo {
  /** Why the sender does not serve the non-voter; null for a plain leader query. */
  refusal: "not-a-voter" | "full" | "other-history" | null;
  /** The last committed entry that the sender has. */
  committed: EntryId;
  /** Where the membership last changed, if it did since the sender's start. */
  changedAt: EntryId | null;
  membership: Membership;
  voters: Peer[];
  /** Absent if the sender has none. */
  proof?: VoterProof;
}

/** The voters as of a log index, signed with the key of the cluster's CA. */
export interface VoterProof {
  index: number;
  voters: Peer[];
  /** Of `voterStatement`, in base64. */
  signature: string;
}

/** Limit for a list of voters. A cluster has 7 at most, so a longer list is damaged. */
const MAX_VOTERS = 64;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true });

export function encodeFeed({ append, ...head }: Feed): Uint8Array {
  const json = encoder.encode(JSON.stringify(head));
  const body = encodeMessage(append);
  const out = new Uint8Array(4 + json.length + body.length);
  new DataView(out.buffer).setUint32(0, json.length);
  out.set(json, 4);
  out.set(body, 4 + json.length);
  return out;
}

/** @throws RoostError `damaged` */
export function decodeFeed(bytes: Uint8Array): Feed {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const length = bytes.length < 4 ? 0 : view.getUint32(0);
  if (length === 0 || length > bytes.length - 4) throw damaged("a feed's frame");
  const head = parseFrame(bytes.subarray(4, 4 + length)) as Omit<Feed, "append">;
  if (!Number.isSafeInteger(head.session) || !isLeaderInfo(head)) throw damaged("a feed's frame");
  return { ...head, append: decodeMessage(bytes.subarray(4 + length)) };
}

export function encodeJson(value: FollowRequest | LeaderHint): Uint8Array {
  return encoder.encode(JSON.stringify(value));
}

/** @throws RoostError `damaged` */
export function decodeFollow(bytes: Uint8Array): FollowRequest {
  const value = parseFrame(bytes) as Partial<FollowRequest>;
  if (typeof value.session !== "number" || !isEntryId(value.cursor)) throw damaged("a non-voter's frame");
  return value as FollowRequest;
}

/** @throws RoostError `damaged` */
export function decodeHint(bytes: Uint8Array): LeaderHint {
  const value = parseFrame(bytes) as Partial<LeaderHint>;
  const { committed, changedAt, membership, voters } = value;
  const isHint =
    isEntryId(committed) &&
    (changedAt === null || isEntryId(changedAt)) &&
    isMembership(membership) &&
    isVoterList(voters) &&
    (value.proof === undefined || isVoterProof(value.proof)) &&
    isLeaderInfo(value);
  if (!isHint) throw damaged("a hint's frame");
  return value as LeaderHint;
}

function isLeaderInfo({ leader, term, heardAgoMs }: Partial<LeaderInfo>): boolean {
  return (leader === null || isNode(leader)) && Number.isSafeInteger(term) && (heardAgoMs === null || Number.isFinite(heardAgoMs));
}

function isVoterList(value: unknown): boolean {
  return Array.isArray(value) && value.length <= MAX_VOTERS && value.every(isNode);
}

/** The decoder of base64 skips other characters, so a relay could pad a valid signature. */
const MAX_SIGNATURE_LENGTH = 2_048;

function isVoterProof(value: unknown): boolean {
  const { index, voters, signature } = (value ?? {}) as Partial<VoterProof>;
  return Number.isSafeInteger(index) && isVoterList(voters) && typeof signature === "string" && signature.length <= MAX_SIGNATURE_LENGTH;
}

function isMembership(value: unknown): boolean {
  const { voters, outgoing, learners } = (value ?? {}) as Partial<Membership>;
  return [voters, outgoing, learners].every((ids) => Array.isArray(ids) && ids.every((id) => Number.isSafeInteger(id)));
}

/** Also checks the address, because this node is going to connect to it. */
function isNode(value: unknown): boolean {
  const { peerId, nodeId, address, zone } = (value ?? {}) as Partial<Peer>;
  if (!Number.isSafeInteger(peerId) || (peerId as number) <= 0 || typeof nodeId !== "string" || nodeId === "") return false;
  return isAddress(address) && (zone === undefined || typeof zone === "string");
}

/** Whether this is host:port with a valid port. A port out of range would throw an exception at whoever connects to it. */
export function isAddress(value: unknown): value is string {
  return typeof value === "string" && URL.canParse(`https://${value}`) && splitListen(value).port < 2 ** 16;
}

function isEntryId(value: unknown): value is EntryId {
  const { index, term } = (value ?? {}) as Partial<EntryId>;
  return Number.isSafeInteger(index) && Number.isSafeInteger(term);
}

/** Parsed JSON can take thirty times its size, and this thread has a small heap. The longest honest frame has the claims of 4,096 VMs. */
const MAX_JSON_BYTES = 2 ** 20;
const MAX_JSON_DEPTH = 20;

/** @throws RoostError `damaged` on anything but an object's JSON, within those limits. */
export function parseFrame(bytes: Uint8Array): object {
  if (bytes.length > MAX_JSON_BYTES) throw damaged("a frame from a peer");
  const value = ignoring(["SyntaxError", "TypeError"], (): unknown => JSON.parse(decoder.decode(bytes)));
  if (typeof value === "object" && value !== null && !exceedsDepth(value, MAX_JSON_DEPTH)) return value;
  throw damaged("a frame from a peer");
}
