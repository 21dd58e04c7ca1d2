/** roost cluster recovery-key. */
import type { Command } from "commander";
import { invalid } from "../../base/errors.ts";
import { confirm, YES } from "../confirm.ts";
import type { Io } from "../io.ts";
import { printValue } from "../output.ts";
import { type Session, withSession } from "../session.ts";

export function addRecoveryKeyCommands(cluster: Command, io: Io): void {
  const recoveryKey = cluster
    .command("recovery-key")
    .description("the key that opens the secrets of a state backup when all voters are lost");
  recoveryKey
    .command("new")
    .description("make a recovery key, which is shown this once; it replaces the one of before")
    .option("--current-key-file <file>", "file with the current recovery key; - reads standard input. Root on a voter does not need it")
    .option(...YES)
    .action((options: { yes?: boolean; currentKeyFile?: string }, command: Command) =>
      withVoter(io, command, async (session) => {
        const currentKey = options.currentKeyFile === undefined ? "" : await readKey(io, options.currentKeyFile);
        const { name, hasRecoveryKey } = await session.client.call("ClusterService", "GetCluster", {}, session.limits);
        const losses = hasRecoveryKey
          ? [`cluster ${name}: the recovery key of before opens only state backups that were made until now`]
          : [];
        await confirm(io, losses, "Replace it?", options.yes === true);
        const answer = await session.client.call(
          "ClusterService",
          "CreateRecoveryKey",
          { currentKey, requestId: io.newId() },
          session.limits,
        );
        if (session.format === "json" || session.format === "yaml") return printValue(io, session.format, answer);
        io.err("Keep it on paper or in a password safe, not on the cluster's hosts. Then create a new state backup.\n");
        io.out(`${answer.recoveryKey}\n`);
      }),
    );
  recoveryKey
    .command("use")
    .description("give the voters the key of the cluster's secrets again, after all of them have lost it")
    .option("--file <file>", "file with the recovery key; - reads standard input (default: asks for it)")
    .action((options: { file?: string }, command: Command) =>
      withVoter(io, command, async (session) => {
        const { file } = options;
        if (file === undefined && io.askSecret === null) throw invalid("--file", "expected, because nobody can be asked here");
        const given = file === undefined ? await io.askSecret?.("Recovery key: ") : await readKey(io, file);
        const request = { recoveryKey: given ?? "", requestId: io.newId() };
        const answer = await session.client.call("ClusterService", "UseRecoveryKey", request, session.limits);
        if (session.format === "json" || session.format === "yaml") return printValue(io, session.format, answer);
        io.out(`${answer.nodes.join(", ")}: can read the cluster's secrets again\n`);
      }),
    );
}

/** Every node has the encrypted secrets, so a node that does not vote must never see a recovery key. */
function withVoter(io: Io, command: Command, run: (session: Session) => Promise<void>): Promise<void> {
  return withSession(io, command, run, { votersOnly: true });
}

function readKey(io: Io, file: string): Promise<string> {
  return file === "-" ? io.readStdin() : io.readFile(file);
}
