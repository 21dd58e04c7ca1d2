/** Finds a well-known cloud image in its publisher's checksum list, and verifies the list's signature. */
import { existsSync } from "node:fs";
import { readFile, realpath, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { notFound, precondition } from "../../base/errors.ts";
import type { KnownImage } from "../../model/image/catalog.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { lastOutputLine, ProgramError, type RunLimit, runProgram } from "../../base/process/run.ts";
import { curl, describeCurlError } from "./curl.ts";
import { formatBytes } from "../../base/units.ts";
import { createTempDir } from "../../base/files/runtime-dirs.ts";

export interface PublishedImage {
  /** The image's URL. */
  source: string;
  /** sha256 or sha512, in hex. */
  checksum: string;
  /** A message that explains why the checksum is trusted. */
  trust: string;
}

const ARCHES: Readonly<Record<string, string>> = { x86_64: "amd64", aarch64: "arm64" };

/** The lists are about 10 KiB. */
const MAX_LIST_BYTES = 2 ** 20;

/** Exit codes of gpgv(1): a good signature, a bad one, and one that it cannot check. */
const GPGV_EXIT_CODES = [0, 1, 2];

/**
 * @param arch the nodes' architecture: x86_64 or aarch64
 * @param limit applies to each program that is run
 * @throws RoostError `precondition` if a download fails or the signature is invalid; `not-found` if the image is not in the list
 */
export async function findPublished(image: KnownImage, arch: string, limit: RunLimit): Promise<PublishedImage> {
  const { baseUrl, list } = image;
  const name = image.file(ARCHES[arch] ?? arch);
  await using scratch = await createTempDir(join(await realpath(tmpdir()), "roost-list-"));
  const get = (file: string): Promise<string> => download(`${baseUrl}${file}`, join(scratch.path, file), limit);
  const listPath = await get(list);
  const trust = await verifyListSignature(image, listPath, get, limit);
  // `HASH  FILE`, or `HASH *FILE` in binary mode.
  const lines = (await readFile(listPath, "utf8")).split("\n").map((line) => line.trim().split(/\s+\*?/));
  const checksum = lines.find(([, listed]) => listed === name)?.[0];
  if (checksum === undefined) throw notFound(`image in ${baseUrl}${list}`, name);
  return { source: `${baseUrl}${name}`, checksum, trust };
}

/** A node that has the publisher's keys accepts only a signed list. */
async function verifyListSignature(
  { maker, baseUrl, list, signed }: KnownImage,
  listPath: string,
  get: (file: string) => Promise<string>,
  limit: RunLimit,
): Promise<string> {
  const from = `checksum from ${maker}'s list`;
  if (signed === undefined) return `${from}, fetched over HTTPS; ${maker} does not sign it`;
  const { keyring, signature, package: keys } = signed;
  if (!existsSync(keyring))
    return `${from}, fetched over HTTPS; signature not verified, because ${keyring} (package ${keys}) is not installed on the node`;
  const signaturePath = await get(signature);
  const { code, stderr } = await runProgram("gpgv", ["--keyring", keyring, signaturePath, listPath], {
    ...limit,
    privileges: PRIVILEGES.signatureCheck,
    files: { trustedReadOnly: [keyring], read: [signaturePath, listPath] },
    what: "verifying a signature",
    package: "gpgv",
    okExitCodes: GPGV_EXIT_CODES,
  });
  if (code === 0) return `${from}, signed by ${maker}`;
  throw precondition(
    "bad-signature",
    `${baseUrl}${list} has no valid signature from ${maker}: ${lastOutputLine(stderr)}`,
    `nothing was imported; upgrade the ${keys} package on the node in case ${maker} has a new key. If that does not help, the list may have been tampered with`,
  );
}

/** Returns `path`. */
async function download(url: string, path: string, limit: RunLimit): Promise<string> {
  try {
    const parts: Buffer[] = [];
    let bytes = 0;
    const onData = (part: Buffer): void => {
      if ((bytes += part.length) > MAX_LIST_BYTES)
        throw precondition("download-failed", `${url} is larger than ${formatBytes(MAX_LIST_BYTES)}`);
      parts.push(part);
    };
    await curl(url, { ...limit, what: `fetching ${url}`, onData });
    await writeFile(path, Buffer.concat(parts));
    return path;
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown;
    throw precondition(
      "download-failed",
      thrown.exit === null ? thrown.message : `the node cannot fetch ${url}: ${describeCurlError(thrown)}`,
      thrown.hint ?? "if the nodes have no internet access, download the image yourself and upload it with `roost image import NAME FILE`",
    );
  }
}
