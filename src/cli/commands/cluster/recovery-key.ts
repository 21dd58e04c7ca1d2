/** roost cluster recovery-key. */
import { type RoostCommand, VOTERS_ONLY } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { KEY_FILE, readKey } from "../../input/secrets.ts";

export function addRecoveryKeyCommands(cluster: RoostCommand, io: Io): void {
  const recoveryKey = cluster
    .command("recovery-key")
    .summary("Manage the recovery key")
    .description("Manage the recovery key, which opens state backups and encrypted backup stores if all voters are lost.");
  recoveryKey
    .command("create")
    .summary("Create or replace the recovery key")
    .description("Create a recovery key, replacing the current one. The key is shown only once.")
    .option("--current-key-file <file>", "Read the current key from this file, or - for standard input (not needed as root on a voter)")
    .option(...YES)
    .sessionAction(async (session, options: { yes?: boolean; currentKeyFile?: string }) => {
      const currentKey = options.currentKeyFile === undefined ? "" : await readKey(io, options.currentKeyFile, "Current key");
      const { name, hasRecoveryKey } = await session.call("ClusterService", "GetCluster", {});
      const losses = hasRecoveryKey
        ? [`The current recovery key of cluster ${name} will not decrypt future state backups. Keep it to decrypt existing backups.`]
        : [];
      await confirm(io, losses, "Replace the recovery key?", options.yes === true);
      const answer = await session.call("ClusterService", "CreateRecoveryKey", { currentKey });
      if (session.isStructured) return session.print(answer);
      io.err("Store this key on paper or in a password manager, not on the cluster's hosts.\n");
      io.err("Then run `roost cluster recovery-key confirm`. Earlier state backups do not open with this key.\n");
      io.out(`${answer.recoveryKey}\n`);
    }, VOTERS_ONLY);
  recoveryKey
    .command("confirm")
    .summary("Prove that you have saved the recovery key")
    .description("Check your saved copy of the recovery key. Until it is confirmed, `roost doctor` reports the key as a problem.")
    .option(...KEY_FILE)
    .sessionAction(async (session, { file }: { file?: string }) => {
      const request = { recoveryKey: await readKey(io, file, "Recovery key") };
      const answer = await session.call("ClusterService", "ConfirmRecoveryKey", request);
      if (session.isStructured) return session.print(answer);
      io.out("The recovery key is correct.\n");
    }, VOTERS_ONLY);
  recoveryKey
    .command("use")
    .summary("Unlock the cluster's secrets with the recovery key")
    .description("Restore access to the cluster's secrets after every voter has lost its encryption key.")
    .option(...KEY_FILE)
    .sessionAction(async (session, { file }: { file?: string }) => {
      const given = await readKey(io, file, "Recovery key");
      const answer = await session.call("ClusterService", "UseRecoveryKey", { recoveryKey: given });
      if (session.isStructured) return session.print(answer);
      io.out(`${answer.nodes.join(", ")}: access to the cluster's secrets restored\n`);
    }, VOTERS_ONLY);
}
