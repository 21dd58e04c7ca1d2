/** Upgrades requested from another node: the file arrives in chunks, then a separate process does what `roost upgrade` does. */
import { mkdir, open, readdir, rename, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { damaged, notFound } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { startDetached } from "../../base/process/detached.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { selfCommand } from "../../base/process/self.ts";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { lastUpgrade, recordUpgrade } from "./progress.ts";
import { sha256File } from "./program-file.ts";
import { UPLOAD_PATTERN, upgradeDir, upgradeLogPath } from "./paths.ts";
import { planUpgrade } from "./upgrade.ts";
import { rejectDowngrade, verifyRelease } from "./verify-release.ts";
import type { Upgrades } from "../../api/subsystems.ts";

/** @param keyDirectory holds the release keys that the host's owner trusts */
export function openUpgrades(data: string, keyDirectory: string): Upgrades {
  const upgrades = createUnlockedHook(data, keyDirectory);
  // Concurrent uploads could swap or extend a file between its checksum and its rename. With one call at a time a file's name is always its
  // checksum, so the bytes that were verified are the bytes that run, also in the process that performs the upgrade.
  const queue = new SerialQueue();
  return {
    receive: (part) => queue.run(() => upgrades.receive(part)),
    plan: (sha256, release) => queue.run(() => upgrades.plan(sha256, release)),
    begin: (sha256, release, accepted) => queue.run(() => upgrades.begin(sha256, release, accepted)),
    last: upgrades.last,
  };
}

function createUnlockedHook(data: string, keyDirectory: string): Upgrades {
  const dir = upgradeDir(data);
  const pathOf = (sha256: string): string => join(dir, sha256);
  const plan: Upgrades["plan"] = async (sha256, release) => {
    if ((await fileSize(pathOf(sha256))) === 0) throw notFound("program", sha256, "upload it first");
    // Planning already runs the file, to ask for its version.
    await verifyRelease(sha256, release, keyDirectory);
    await requireChecksum(pathOf(sha256), sha256);
    const { from, to, action } = await planUpgrade(pathOf(sha256), data);
    rejectDowngrade({ from, to });
    return { phase: action === "none" ? "same" : "planned", from, to, reason: "", hint: "", sha256, beganMs: 0, endedMs: 0 };
  };
  return {
    async receive({ sha256, size, offset, data: bytes }) {
      const complete = await fileSize(pathOf(sha256));
      if (complete > 0) return complete;
      await mkdir(dir, { recursive: true, mode: 0o700 });
      const partial = `${pathOf(sha256)}.part`;
      const received = await fileSize(partial);
      if (bytes.length === 0 || offset !== received) return received;
      // Only the last file is kept.
      if (offset === 0)
        for (const name of await readdir(dir))
          if (UPLOAD_PATTERN.test(name.replace(/\.part$/, ""))) await rm(join(dir, name), { force: true });
      const file = await open(partial, "a", 0o700);
      try {
        await file.appendFile(bytes);
        if (received + bytes.length === size) await file.sync();
      } finally {
        await file.close();
      }
      if (received + bytes.length < size) return received + bytes.length;
      await requireChecksum(partial, sha256);
      await rename(partial, pathOf(sha256));
      return size;
    },
    plan,
    async begin(sha256, release, accepted) {
      const planned = await plan(sha256, release);
      if (planned.phase === "same") return planned;
      // That command asks again whether the cluster can spare the node.
      const consents = accepted.flatMap((cause) => ["--accept", cause]);
      const helper = startDetached([...selfCommand(), "upgrade", pathOf(sha256), "--data", data, ...consents], {
        logPath: upgradeLogPath(data),
        privileges: PRIVILEGES.roost,
      });
      return await recordUpgrade(data, { ...planned, phase: "running", beganMs: Date.now() }, { pid: helper.pid ?? 0 });
    },
    last: () => lastUpgrade(data),
  };
}

/** Deletes the file on a checksum mismatch, so that it can be uploaded again. */
async function requireChecksum(path: string, sha256: string): Promise<void> {
  if ((await sha256File(path)) === sha256) return;
  await rm(path);
  throw damaged("the uploaded binary", "upload it again");
}

/** 0 if the file does not exist. */
async function fileSize(path: string): Promise<number> {
  return (await stat(path).catch(ignore("ENOENT")))?.size ?? 0;
}
