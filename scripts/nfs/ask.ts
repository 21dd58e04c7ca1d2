/** Runs roost's own checks on the client of scripts/nfs.ts: `node ask.ts mount DIRECTORY` or `node ask.ts writes FILE`. */
import { waitForWrites } from "../../src/base/files/pending-writes.ts";
import { readMount } from "../../src/storage/dir/mount.ts";

const [, , what, path = ""] = process.argv;
if (what === "mount") console.log(JSON.stringify(await readMount(path)));
else {
  console.log("asked");
  await waitForWrites(path);
  console.log("ended");
}
