/** roost cluster recovery-key. */
import { invalid } from "../../../base/errors.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";

export function addRecoveryKeyCommands(cluster: RoostCommand, io: Io): void {
  const recoveryKey = cluster
    .command("recovery-key")
    .description("the key that opens the secrets of a state backup when all voters are lost");
  recoveryKey
    .command("new")
    .description("make a recovery key, which is shown this once; it replaces the one of before")
    .option("--current-key-file <file>", "file with the current recovery key; - reads standard input. Root on a voter does not need it")
    .option(...YES)
    .sessionAction(async (session, options: { yes?: boolean; currentKeyFile?: string }) => {
      const currentKey = options.currentKeyFile === undefined ? "" : await readKey(io, options.currentKeyFile);
      const { name, hasRecoveryKey } = await session.call("ClusterService", "GetCluster", {});
      const losses = hasRecoveryKey
        ? [`cluster ${name}: the recovery key of before opens only state backups that were made until now`]
        : [];
      await confirm(io, losses, "Replace it?", options.yes === true);
      const answer = await session.call("ClusterService", "CreateRecoveryKey", { currentKey, requestId: io.newId() });
      if (session.isStructured) return session.print(answer);
      io.err("Keep it on paper or in a password safe, not on the cluster's hosts. Then create a new state backup.\n");
      io.out(`${answer.recoveryKey}\n`);
    }, VOTERS_ONLY);
  recoveryKey
    .command("use")
    .description("give the voters the key of the cluster's secrets again, after all of them have lost it")
    .option("--file <file>", "file with the recovery key; - reads standard input (default: asks for it)")
    .sessionAction(async (session, options: { file?: string }) => {
      const { file } = options;
      if (file === undefined && io.askSecret === null) throw invalid("--file", "expected, because nobody can be asked here");
      const given = file === undefined ? await io.askSecret?.("Recovery key: ") : await readKey(io, file);
      const answer = await session.call("ClusterService", "UseRecoveryKey", { recoveryKey: given ?? "", requestId: io.newId() });
      if (session.isStructured) return session.print(answer);
      io.out(`${answer.nodes.join(", ")}: can read the cluster's secrets again\n`);
    }, VOTERS_ONLY);
}

/** Every node has the encrypted secrets, so a node that does not vote must never see a recovery key. */
const VOTERS_ONLY = { votersOnly: true };

function readKey(io: Io, file: string): Promise<string> {
  return file === "-" ? io.readStdin() : io.readFile(file);
}
