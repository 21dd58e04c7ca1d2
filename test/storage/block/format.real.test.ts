/** Nodes that see one disk. Each has its own loop device on the same file, and so its own page cache and exclusive opens. */
import t, { type Test } from "tap";
import { formatLocalDisk } from "../../../src/storage/block/format.ts";
import { createLoopDevice, loopMissing, shell } from "../../agent/ceph/loop-devices.ts";

const ANOTHER_NODE = /another node also sees/;

function createSharedDisk(t: Test): [string, string] {
  const first = createLoopDevice(t, "64M");
  const second = shell(`losetup --find --show $(losetup --noheadings --output BACK-FILE ${first})`);
  t.teardown(() => void shell(`losetup --detach ${second}`));
  return [first, second];
}

function formatAs(nodeId: string, path: string, format: () => unknown, poolId = "pool"): Promise<void> {
  return formatLocalDisk(path, { poolId, nodeId }, async () => await format());
}

function crash(): never {
  throw new Error("crashed");
}

await t.test("a disk that one node is about to format is refused to another", { skip: loopMissing }, async (t) => {
  const [first, second] = createSharedDisk(t);
  await formatAs("a", first, async () => {
    await t.rejects(formatAs("b", second, crash), ANOTHER_NODE);
    await t.rejects(formatAs("b", second, crash), ANOTHER_NODE, "also when it tries again");
    shell(`mkswap ${first}`);
  });
  await t.rejects(formatAs("b", second, crash), /contains swap/);
  shell(`wipefs --all ${first}`);
  await t.rejects(formatAs("b", second, crash), /crashed/, "it may have the disk once that has been erased");
});

await t.test("after a crash, the same node or a new pool may format the disk", { skip: loopMissing }, async (t) => {
  const [first, second] = createSharedDisk(t);
  await t.rejects(formatAs("a", first, crash), /crashed/);
  await t.rejects(formatAs("b", second, crash), ANOTHER_NODE);
  await t.rejects(formatAs("a", first, crash), /crashed/);
  await t.rejects(formatAs("b", second, crash, "new"), /crashed/);
});

await t.test("of two nodes that start together and try again, at most one formats", { skip: loopMissing }, async (t) => {
  const paths = createSharedDisk(t);
  for (const poolId of ["one", "two", "three"]) {
    const winners = new Set<string>();
    const attempt = (path: string): Promise<void> => formatAs(path, path, () => winners.add(path) && crash(), poolId);
    await Promise.allSettled(paths.map((path) => attempt(path).catch(() => attempt(path))));
    t.ok(winners.size <= 1);
  }
});
