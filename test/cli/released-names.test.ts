/** No command, flag, route, setting, error code or exit code of a release disappears, and the commands of its manual still parse. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { listRejectedCommands } from "../support/documented-commands.ts";
import { findMissingLines, listReleases, RELEASE_FILES } from "../support/releases/files.ts";
import { listPublicNames } from "../support/releases/names.ts";

const names = await listPublicNames();
for (const { version, directory } of listReleases()) {
  t.test(`this version has every name of ${version}`, async (t) => {
    t.same(findMissingLines(join(directory, RELEASE_FILES.names), names), []);
  });

  t.test(`this version accepts the commands that the manual of ${version} shows`, async (t) => {
    const commands = readFileSync(join(directory, RELEASE_FILES.commands), "utf8").trim().split("\n");
    t.ok(commands.length > 100);
    t.same(await listRejectedCommands(commands), []);
  });
}
