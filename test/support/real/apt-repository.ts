/** roost's APT repository for Debian hosts, which have no route to a mirror or a web server. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Test } from "tap";
import type { DebianHost } from "../../../scripts/lab/debian.ts";
import { run } from "../../../scripts/lab/run.ts";
import { ensurePackage } from "../../../scripts/packages.ts";

export const APT_URL = "http://127.0.0.1/apt";

/** Gives this process a GnuPG keyring with these signing keys, until the test ends. */
export async function createAptKeys(t: Test, ...names: string[]): Promise<void> {
  await ensurePackage("apt-utils", (line) => t.comment(line));
  const home = await mkdtemp(join(tmpdir(), "roost-gpg-"));
  process.env["GNUPGHOME"] = home;
  t.teardown(async () => {
    await run(["gpgconf", "--kill", "all"]);
    await rm(home, { recursive: true });
  });
  for (const name of names) await run(["gpg", "--batch", "--passphrase=", "--quick-generate-key", name, "ed25519", "sign", "never"]);
}

/** Serves /srv/shared/apt at `APT_URL` until the host is off, and removes the host's other package sources. */
export async function serveAptRepository(host: DebianHost): Promise<void> {
  await run(["cp", "/bin/busybox", host.path("/root/busybox")]);
  await host.type("systemd-run /root/busybox httpd -f -p 127.0.0.1:80 -h /srv/shared");
  await host.until(`curl -fs ${APT_URL}/InRelease`);
  await host.type("rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*");
}
