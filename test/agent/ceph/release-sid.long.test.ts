import t from "tap";
import { enterMountNamespace, installPrograms, overlayPrograms, unpackCeph } from "./other-release.ts";
import { testRelease } from "./releases.ts";

const skip = enterMountNamespace();

t.setTimeout(1_200_000);
t.test("the newest Ceph that Debian has", { skip, timeout: 1_200_000 }, async (t) => {
  const root = await unpackCeph(t, "sid");
  overlayPrograms(t);
  // An older librbd cannot read its keys.
  installPrograms(root, ["qemu-io"]);
  await testRelease(t);
});
