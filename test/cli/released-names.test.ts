/** No command, flag, route, setting, error code or exit code of a release disappears. */
import { join } from "node:path";
import t from "tap";
import { findMissingLines, listReleases, RELEASE_FILES } from "../support/releases/files.ts";
import { listPublicNames } from "../support/releases/names.ts";

const names = await listPublicNames();
for (const { version, directory } of listReleases())
  t.test(`this version has every name of ${version}`, async (t) => {
    t.same(findMissingLines(join(directory, RELEASE_FILES.names), names), []);
  });
