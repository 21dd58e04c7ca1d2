/** Runs roost's own checks on the client of scripts/nfs.ts: `node ask.ts mount DIRECTORY` or `node ask.ts writes FILE`. */
import { setTimeout } from "node:timers/promises";
import { waitForWrites } from "../../src/base/files/pending-writes.ts";
import { readMount } from "../../src/storage/dir/mount.ts";
import { ensureNfsMount } from "../../src/storage/dir/nfs.ts";

const [, , what, path = ""] = process.argv;
if (what === "mount") {
  while ((await ensureNfsMount("10.0.0.1:/", path)) !== null) await setTimeout(500);
  console.log(JSON.stringify(await readMount(path)));
} else {
  console.log("asked");
  await waitForWrites(path);
  console.log("ended");
}
