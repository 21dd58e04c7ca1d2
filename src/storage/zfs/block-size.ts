/**
 * Chooses a zvol's `volblocksize`. On RAIDZ, each block has its own parity and padding, so small blocks can take twice the space that the pool's
 * layout promises. Large blocks make a guest's small writes slow. So it is the smallest size that wastes little.
 */
import { roundUp } from "../block/raw-device.ts";

/** The first is the default since OpenZFS 2.2, and the last is the largest that needs no feature flag. */
const BLOCK_SIZES = [16, 32, 64, 128].map((kib) => kib * 1024);
/** That of `ashift=12`. Smaller sectors waste less. */
const SECTOR_BYTES = 4096;
/** Compared with the largest block size. */
const MAX_OVERHEAD = 1.1;

/** @param status the output of `zpool status` for one pool */
export function chooseBlockSize(status: string): number {
  const largest = BLOCK_SIZES.at(-1)!;
  // dRAID pads each block to a whole stripe.
  if (/^\t +draid\d:/m.test(status)) return largest;
  // A vdev's disks are indented by two more spaces. Those of a disk that is being replaced are indented further.
  const vdevs = [...status.matchAll(/^\t {2}raidz(\d)-\d+ .*\n((?:\t {4}.*\n)+)/gm)].map(([, parity, disks = ""]) => ({
    parity: Number(parity),
    width: disks.match(/^\t {4}\S/gm)?.length ?? 0,
  }));
  const isEfficient = (blockBytes: number): boolean =>
    vdevs.every((vdev) => computeExpansion(vdev, blockBytes) <= MAX_OVERHEAD * computeExpansion(vdev, largest));
  return BLOCK_SIZES.find(isEfficient) ?? largest;
}

/** Allocated bytes for each byte of data, as in OpenZFS's `vdev_raidz_asize`. */
function computeExpansion({ parity, width }: { parity: number; width: number }, blockBytes: number): number {
  const dataSectors = blockBytes / SECTOR_BYTES;
  const paritySectors = parity * Math.ceil(dataSectors / (width - parity));
  return roundUp(dataSectors + paritySectors, parity + 1) / dataSectors;
}
