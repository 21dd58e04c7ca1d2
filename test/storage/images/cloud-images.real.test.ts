/** Cloud images by name, from lists as the distributions publish them: with curl, a web server, and signatures that GnuPG made. */
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { run } from "../../../scripts/lab/run.ts";
import { KNOWN_IMAGES } from "../../../src/model/image/catalog.ts";
import { findPublished } from "../../../src/storage/images/cloud-images.ts";
import { errorOf } from "../support.ts";

const SHA256 = "ab".repeat(32);
const SHA512 = "cd".repeat(64);
const UBUNTU_LIST = `${SHA256} *ubuntu-24.04-server-cloudimg-arm64.img\n`;

const files = new Map<string, string | Buffer>();
const server = createServer(({ url = "" }, answer) => answer.writeHead(files.has(url) ? 200 : 404).end(files.get(url)));
await once(server.listen(0, "127.0.0.1"), "listening");
t.teardown(() => void server.close());
const baseUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;

/** As the binary knows the image, but from the server of this test. */
function find(name: string, arch: string, keyring = "/nowhere.gpg"): ReturnType<typeof findPublished> {
  const { signed, ...image } = KNOWN_IMAGES.get(name)!;
  return findPublished({ ...image, baseUrl, ...(signed && { signed: { ...signed, keyring } }) }, arch, { timeoutMs: 30_000 });
}

t.test("an image is found in an unsigned checksum list, which is reported as unsigned", async (t) => {
  t.match(await errorOf(find("debian-13", "x86_64")), {
    message: /cannot fetch .*SHA512SUMS: .*404/,
    hint: /roost image import NAME FILE/,
  });
  files.set("/SHA512SUMS", `${"00".repeat(64)}  debian-13-generic-amd64.json\n${SHA512}  debian-13-generic-amd64.qcow2\n`);
  t.match(await find("debian-13", "x86_64"), {
    source: `${baseUrl}debian-13-generic-amd64.qcow2`,
    checksum: SHA512,
    trust: "Debian does not sign it",
  });
  t.match((await errorOf(find("debian-13", "aarch64"))).fault, { kind: "not-found", name: "debian-13-generic-arm64.qcow2" });
});

t.test("a signed list", async (t) => {
  // The path of tap's own directory is too long for the socket of gpg-agent.
  const home = await mkdtemp(join(tmpdir(), "roost-gpg-"));
  await writeFile(join(home, "list"), UBUNTU_LIST);
  const gpg = (...words: string[]): Promise<string> => run(["gpg", "--homedir", home, "--batch", "--yes", "--passphrase", "", ...words]);
  t.teardown(async () => {
    await run(["gpgconf", "--homedir", home, "--kill", "all"]);
    await rm(home, { recursive: true, force: true });
  });
  const signedBy = async (who: string): Promise<Buffer> => {
    await gpg("--quick-generate-key", who, "ed25519");
    await gpg("--local-user", who, "--detach-sign", join(home, "list"));
    return await readFile(join(home, "list.sig"));
  };
  const ofMakers = await signedBy("makers");
  const ofStranger = await signedBy("stranger");
  const keyring = join(home, "makers.gpg");
  await writeFile(keyring, "");
  await gpg("--output", keyring, "--export", "makers");
  const ubuntu = (): ReturnType<typeof find> => find("ubuntu-24.04", "aarch64", keyring);

  files.set("/SHA256SUMS", UBUNTU_LIST);
  t.match(
    await find("ubuntu-24.04", "aarch64"),
    { checksum: SHA256, trust: /not verified.*package ubuntu-cloud-keyring/ },
    "a node without the keys says so",
  );
  t.match(await errorOf(ubuntu()), { message: /SHA256SUMS.gpg: .*404/ }, "whoever takes the signature away gains nothing");
  files.set("/SHA256SUMS.gpg", ofStranger);
  t.match(await errorOf(ubuntu()), { message: /no valid signature from Ubuntu/ }, "the signature of another key");
  files.set("/SHA256SUMS.gpg", ofMakers);
  t.match(await ubuntu(), { source: `${baseUrl}ubuntu-24.04-server-cloudimg-arm64.img`, checksum: SHA256, trust: "signed by Ubuntu" });
  files.set("/SHA256SUMS", UBUNTU_LIST.replace("ab", "ba"));
  t.match(await errorOf(ubuntu()), { message: /no valid signature from Ubuntu.*BAD/ }, "a list that was changed");
});
