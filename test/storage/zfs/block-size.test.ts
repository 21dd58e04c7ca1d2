import t from "tap";
import { chooseBlockSize } from "../../../src/storage/zfs/block-size.ts";

/** The output of `zpool status`, for vdevs with these names and numbers of disks. */
function formatStatus(...vdevs: [name: string, disks: number][]): string {
  const lines = vdevs.flatMap(([name, disks]) => [`  ${name}`, ...Array.from({ length: disks }, (_, i) => `    sd${i}`)]);
  const config = ["tank", ...lines].map((line) => `\t${line.padEnd(22)} ONLINE       0     0     0\n`).join("");
  return `  pool: tank\n state: ONLINE\nconfig:\n\n\tNAME STATE READ WRITE CKSUM\n${config}\nerrors: No known data errors\n`;
}

t.test("a zvol gets the smallest block size that wastes little", async (t) => {
  const chooseKib = (...vdevs: [string, number][]): number => chooseBlockSize(formatStatus(...vdevs)) / 1024;
  t.equal(chooseKib(["sda", 0]), 16);
  t.equal(chooseKib(["mirror-0", 2], ["mirror-1", 2]), 16);
  // 4 sectors of data and 2 of parity, which is the layout's own ratio.
  t.equal(chooseKib(["raidz1-0", 3]), 16);
  t.equal(chooseKib(["raidz2-0", 6]), 16);
  // 16 KiB take 6/4 of their size, 32 KiB take 10/8, and 128 KiB take 40/32.
  t.equal(chooseKib(["raidz1-0", 5]), 32);
  // 16 KiB take 8/4, 32 KiB take 12/8, 64 KiB take 24/16, and 128 KiB take 44/32.
  t.equal(chooseKib(["raidz3-0", 11]), 32);
  // 32 KiB take 12/8, 64 KiB take 21/16, and 128 KiB take 42/32.
  t.equal(chooseKib(["raidz1-0", 3], ["raidz2-1", 12]), 64);
  t.equal(chooseKib(["draid2:8d:12c:1s-0", 12]), 128);
  const replacing = formatStatus(["raidz1-0", 3]).replace(
    /\t {4}sd0.*\n/,
    "\t    replacing-0 ONLINE\n\t      old ONLINE\n\t      new ONLINE\n",
  );
  t.equal(chooseBlockSize(replacing), 16 * 1024, "a disk that is being replaced counts once");
});
