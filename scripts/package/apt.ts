/** Maintains a flat APT repository, which any static web server can serve (https://wiki.debian.org/DebianRepository/Format). */
import { execFileSync, spawnSync } from "node:child_process";
import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";

const RELEASE_FIELDS = ["Origin=roost", "Label=roost"];

/**
 * Adds a package to the repository in `directory`, and signs its index. Earlier versions stay available, for rollbacks.
 * @param keyId a secret key in GnuPG's keyring. Its public key is published as `roost.asc`.
 */
export function publishPackage(packagePath: string, directory: string, keyId: string): void {
  if (["apt-ftparchive", "gpg"].some((program) => spawnSync(program, ["--version"]).status !== 0))
    throw new Error("an APT repository needs apt-ftparchive and gpg: run `apt install apt-utils gnupg`");
  if (spawnSync("gpg", ["--list-secret-keys", keyId]).status !== 0)
    throw new Error(`--apt-key: GnuPG has no secret key ${keyId}; see \`gpg --list-secret-keys\``);
  const published = join(directory, "pool", basename(packagePath));
  // A host that has installed this version would never get the new contents.
  if (existsSync(published) && !readFileSync(published).equals(readFileSync(packagePath)))
    throw new Error(`${published} already exists with other contents; raise the version, or delete it if you have never published it`);

  const run = (program: string, words: string[], input?: Buffer): Buffer => execFileSync(program, words, { cwd: directory, input });
  mkdirSync(join(directory, "pool"), { recursive: true });
  copyFileSync(packagePath, published);
  writeFileSync(join(directory, "Packages"), run("apt-ftparchive", ["packages", "pool"]));
  const release = run("apt-ftparchive", [
    ...RELEASE_FIELDS.flatMap((field) => ["-o", `APT::FTPArchive::Release::${field}`]),
    "release",
    ".",
  ]);
  writeFileSync(join(directory, "InRelease"), run("gpg", ["--local-user", keyId, "--digest-algo", "SHA512", "--clearsign"], release));
  writeFileSync(join(directory, "roost.asc"), run("gpg", ["--armor", "--export", keyId]));
}
