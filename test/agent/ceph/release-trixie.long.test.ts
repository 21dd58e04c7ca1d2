import t from "tap";
import { enterMountNamespace, installPrograms, overlayPrograms, unpackCeph } from "./other-release.ts";
import { testRelease } from "./releases.ts";

const skip = enterMountNamespace();

t.setTimeout(1_200_000);
t.test("Debian 13's Ceph", { skip, timeout: 1_200_000 }, async (t) => {
  const root = await unpackCeph(t, "trixie");
  overlayPrograms(t);
  installPrograms(root);
  await testRelease(t);
});
