/** Runs in the client of scripts/nfs.ts: `node ask.ts mount FOLDER`, `node ask.ts writes FILE`, answered by the product's own code. */
import { waitForWrites } from "../../src/base/files/pending-writes.ts";
import { readMount } from "../../src/storage/dir/mount.ts";

const [, , what, path = ""] = process.argv;
if (what === "mount") console.log(JSON.stringify(await readMount(path)));
else {
  console.log("asked");
  await waitForWrites(path);
  console.log("ended");
}
