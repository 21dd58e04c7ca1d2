/**
 * Records this version's interfaces and data in test/fixtures/releases, against which all later versions are tested. Needs root and dist/roost.
 *
 *   node scripts/record-release.ts
 */
import { existsSync } from "node:fs";
import { copyFile, mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { VERSION } from "../src/base/version.ts";
import { PROGRAM_LEVEL } from "../src/state/feature-levels.ts";
import { TOOLS_DIR } from "../test/support/client-tools.ts";
import { listDocumentedCommands } from "../test/support/documented-commands.ts";
import { MANUAL_PAGES, RELEASE_FILES, RELEASES_DIR } from "../test/support/releases/files.ts";
import { listPublicNames } from "../test/support/releases/names.ts";
import { bootHost, createSampleCluster, listJsonFields } from "../test/support/releases/sample-host.ts";
import { CHECKOUT } from "./lab/paths.ts";
import { run } from "./lab/run.ts";

const directory = join(RELEASES_DIR, VERSION);
if (existsSync(directory)) throw new Error(`${VERSION} is already recorded. If it has not been released, delete ${directory} first`);

await using booted = await bootHost(console.log);
const { host } = booted;
await createSampleCluster(host);
const fields = await listJsonFields(host);
await host.type("roost down --all");
// The reserves and the addons are large, and hold no data. A test must see the guest boot itself.
await host.type(
  "tar -C / -czSf /root/host.tar.gz --exclude='*reserve' --exclude=addons --exclude=serial var/lib/roost etc/roost/keys srv/saved",
);

await mkdir(directory, { recursive: true });
await copyFile(host.path("/root/host.tar.gz"), join(directory, RELEASE_FILES.host));
await writeFile(join(directory, RELEASE_FILES.level), `${PROGRAM_LEVEL}\n`);
await writeFile(join(directory, RELEASE_FILES.json), `${fields.join("\n")}\n`);
await writeFile(join(directory, RELEASE_FILES.names), `${(await listPublicNames()).join("\n")}\n`);
await writeFile(join(directory, RELEASE_FILES.commands), `${listDocumentedCommands(CHECKOUT, MANUAL_PAGES).join("\n")}\n`);
await run([join(TOOLS_DIR, "node_modules/.bin/buf"), "build", CHECKOUT, "--exclude-source-info", "-o", join(directory, RELEASE_FILES.api)]);
