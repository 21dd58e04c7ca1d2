/** `roost state restore` with the state backups that real binaries of older formats wrote. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { openSealed } from "../../src/base/crypto/sealed-box.ts";
import { loadIdentity } from "../../src/cluster/joining/identity.ts";
import { StateDb } from "../../src/cluster/persistence/state-db.ts";
import { newRecoveryKey } from "../../src/cluster/secrets/recovery-key.ts";
import { CA_KEY, parseSealed } from "../../src/model/cluster/keyring.ts";
import { resolveConfig } from "../../src/model/node/config.ts";
import { restore } from "../../src/offline/restore.ts";
import { unlockVault } from "../../src/offline/unlock-secrets.ts";
import { mapRows } from "../../src/state/migrations/migration.ts";
import { findFreePorts } from "../support/free-ports.ts";
import { errorWith } from "../support/messages.ts";
import { listRecordedFormats, unpackSample } from "../support/releases/formats.ts";
import { readStoredTables, rewriteStateBackup } from "../support/releases/stored-rows.ts";

for (const format of listRecordedFormats())
  t.test(`format ${format}`, async (t) => {
    using sample = unpackSample(format, "single");
    const { paths, root } = sample;
    // A restore checks that the node is off, and something else on this machine may have its recorded address.
    const apiAddress = `127.0.0.1:${await findFreePorts()}`;
    rewriteStateBackup(
      sample,
      mapRows<object>(readStoredTables(sample), "nodes", (node) => ({ ...node, apiAddress })),
    );
    const original = readFileSync(paths.stateBackup);
    const run = (name: string, keys: { etc?: string; recoveryKeyFile?: string }, yes = true) => {
      process.env["ROOST_ETC"] = keys.etc ?? join(root, `${name}-etc`);
      const config = { ...resolveConfig({ env: {}, flags: {} }).values, data: join(root, name) };
      return restore({
        source: { location: paths.stateBackup },
        config,
        as: "h1",
        off: [],
        recoveryKeyFile: keys.recoveryKeyFile ?? null,
        generation: null,
        yes,
      });
    };

    for (const [name, keys] of Object.entries({ "node-key": { etc: paths.etc }, "recovery-key": { recoveryKeyFile: paths.recoveryKey } })) {
      t.match(await run(name, keys), { done: true, vms: 10 }, name);
      await using db = await StateDb.open(join(root, name, "state"));
      const { state } = await db.load();
      const vault = await unlockVault(state, (await loadIdentity(join(root, name)))!.nodeId, null, false);
      const caKey = openSealed(vault.requireKey(state), parseSealed(state.cluster!.caKey)!, { use: "roost secret", place: CA_KEY });
      t.match(caKey, "PRIVATE KEY", "the secrets have today's cipher");
    }

    t.match(await run("dry-run", {}, false), { done: false, hasSecrets: false });
    await t.rejects(run("no-key", {}), errorWith("secrets-locked", "no key"));
    writeFileSync(join(root, "other-key"), newRecoveryKey().text);
    await t.rejects(run("wrong-key", { recoveryKeyFile: join(root, "other-key") }), /does not match/);
    t.ok(original.equals(readFileSync(paths.stateBackup)), "the backup is unchanged");
  });
