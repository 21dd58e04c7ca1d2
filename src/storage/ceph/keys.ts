/** Derives every cephx key from one secret, so that the replicated state holds no others and any voter can issue any key. */
import { createHmac } from "node:crypto";

const AES = 1;
const KEY_BYTES = 16;
const HEADER_BYTES = 12;

/**
 * Returns a key in the base64 form of Ceph's keyrings: type, creation time (zero here), length and secret, in little-endian order.
 * @param entity `mon.`, `client.admin`, `client.roost`, `mgr.NODE_ID`, or `osd.DISK_ID`. OSD numbers are reused, so they would not do.
 */
export function deriveCephKey(seed: string, entity: string): string {
  const key = Buffer.alloc(HEADER_BYTES + KEY_BYTES);
  key.writeUInt16LE(AES, 0);
  key.writeUInt16LE(KEY_BYTES, HEADER_BYTES - 2);
  createHmac("sha256", seed).update(entity).digest().copy(key, HEADER_BYTES, 0, KEY_BYTES);
  return key.toString("base64");
}
