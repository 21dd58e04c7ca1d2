/** roost cluster verify, backup, restore, recover, rejoin: the replicated state as a whole. */
import { Option } from "commander";
import { CONFIG_RULES, type ConfigKey } from "../../../model/node/config.ts";
import { invalid } from "../../../base/errors.ts";
import { STATE_BACKUP_MAGIC, FrameReader } from "../../../base/files/framed-file.ts";
import { formatBytes } from "../../../base/units.ts";
import type { RecoverReport, RejoinReport, RestoreReport } from "../../../model/cluster/offline-reports.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import type { Handlers } from "../../handlers.ts";
import { type Io, colorize } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { printValue } from "../../output/format.ts";
import { formatFields, formatTable } from "../../output/table.ts";

/** A big state on a slow line. */
const BACKUP_TIMEOUT_MS = 600_000;
/** Options that a restored node can get, as for `roost up`. */
const NODE_OPTION_KEYS = ["data", "name", "listen", "advertise", "zone", "labels"] as const satisfies readonly ConfigKey[];

/** The information in the first part of a backup that is shown. */
interface StateBackupHeader {
  clusterId: string;
  name: string;
  generation: number;
  index: number;
}

export function addStateCommands(program: RoostCommand, cluster: RoostCommand, io: Io, handlers: Handlers): void {
  const state = program.command("state").description("back up and restore the cluster state: everything but the disks of VMs");
  addVerify(cluster, io);
  addStateBackup(state, io);
  addRestore(state, io, handlers);
  addRecover(cluster, io, handlers);
  addRejoin(cluster, io, handlers);
}

function addVerify(cluster: RoostCommand, io: Io): void {
  cluster
    .command("verify")
    .description("check that the state is the same on all nodes; exit code 1 if it differs on one")
    .sessionAction(async (session) => {
      const answer = await session.call("ClusterService", "VerifyCluster", { requestId: io.newId() });
      const differs = answer.nodes.some((node) => node.result === "differs");
      if (session.isStructured) await session.print(session.json("VerifyClusterResponse")(answer));
      else {
        const what = (node: (typeof answer.nodes)[number]): string =>
          node.differences
            .map(({ table: name, keyPrefix }) => (keyPrefix === "" ? name : `${name}, first at keys ${keyPrefix}…`))
            .join("; ");
        io.out(
          formatTable(
            ["NODE", "RESULT", "WHERE"],
            answer.nodes.map((node) => [node.node, node.result, what(node)]),
          ),
        );
        const rows = answer.tables.reduce((sum, one) => sum + one.rows, 0);
        io.out(
          `\n${rows} rows in ${answer.tables.length} tables at revision ${answer.revision}: ${differs ? colorize(io, "red", "not the same everywhere") : "the same on all that answered"}\n`,
        );
        if (differs) io.err("hint: do not trust a node that differs: remove it and join it again; keep its data folder for a bug report\n");
      }
      if (differs) throw new Exit(EXIT.failed);
    });
}

function addStateBackup(state: RoostCommand, io: Io): void {
  state
    .command("backup <file>")
    .description("write a state backup to a new file; restoring it on other hosts needs the recovery key")
    .sessionAction(async (session, path: string) => {
      const file = await io.createFile(path);
      const reader = new FrameReader("the backup as it came", STATE_BACKUP_MAGIC);
      let bytes = 0;
      const heads: StateBackupHeader[] = [];
      try {
        for await (const { data } of session.client.watch(
          "ClusterService",
          "DownloadStateBackup",
          { consistency: session.consistency },
          { signal: io.signal, timeoutMs: BACKUP_TIMEOUT_MS },
        )) {
          const [first] = reader.push(data);
          if (heads.length === 0 && first !== undefined) heads.push(JSON.parse(new TextDecoder().decode(first)) as StateBackupHeader);
          await file.write(data);
          bytes += data.length;
        }
        reader.finish();
      } catch (thrown) {
        await file.discard();
        throw thrown;
      }
      await file.commit();
      const [head] = heads;
      const answer = {
        file: path,
        bytes,
        clusterId: head?.clusterId ?? "",
        generation: head?.generation ?? 0,
        revision: head?.index ?? 0,
      };
      if (session.isStructured) return session.print(answer);
      io.out(`${path}: ${formatBytes(bytes)}, cluster ${head?.name ?? ""} at revision ${answer.revision}\n`);
    });
}

function addRestore(state: RoostCommand, io: Io, handlers: Handlers): void {
  const restore = state
    .command("restore <file>")
    .description("create a one-node cluster from a state backup, in an empty data directory; without --yes, only show what would happen")
    .option("--as <node>", "continue as this node of the backup, on the same host, with its VMs there")
    .option("--recovery-key-file <file>", RECOVERY_KEY)
    .option("--off <nodes>", "nodes of the backup that you have seen powered off, separated by commas; their VMs can start elsewhere")
    .option(
      "--generation <n>",
      "generation of the restored cluster; must be higher than any before (default: 1 to 1000 more than the backup's)",
    )
    .option("--yes", "really do it");
  for (const key of NODE_OPTION_KEYS) restore.addOption(new Option(CONFIG_RULES[key].flag, CONFIG_RULES[key].about));
  restore.action(async (file: string, options: Record<string, unknown>, command: RoostCommand) => {
    const flags: Partial<Record<ConfigKey, string>> = {};
    for (const key of NODE_OPTION_KEYS) {
      const value = options[key];
      if (typeof value === "string") flags[key] = value;
    }
    const generation = options["generation"] === undefined ? null : Number(options["generation"]);
    if (generation !== null && !(Number.isSafeInteger(generation) && generation > 1))
      throw invalid("--generation", "expected a whole number above the backup's");
    const as = options["as"];
    const answer = await handlers.restore({
      file,
      flags,
      as: typeof as === "string" ? as : null,
      off: splitNames(options["off"]),
      recoveryKeyFile: optionalPath(options["recoveryKeyFile"]),
      generation,
      yes: options["yes"] === true,
    });
    await printResult(io, command, answer, formatRestore(answer));
  });
}

const RECOVERY_KEY = "file with the cluster's recovery key, if this host has no key for the secrets; - reads standard input";

function optionalPath(option: unknown): string | null {
  return typeof option === "string" ? option : null;
}

function addRecover(cluster: RoostCommand, io: Io, handlers: Handlers): void {
  cluster
    .command("recover")
    .description("if the quorum is lost for good: continue with this node alone; without --yes it only says what would be lost")
    .option("--data <path>", CONFIG_RULES.data.about)
    .option("--off <nodes>", "nodes that you have seen powered off, separated by commas; their VMs under HA are recovered")
    .option("--accept-loss", "continue although another remaining node has newer data, or this one cannot read the cluster's secrets")
    .option("--recovery-key-file <file>", RECOVERY_KEY)
    .option("--yes", "really do it")
    .action(
      async (
        options: { data?: string; off?: string; yes?: boolean; acceptLoss?: boolean; recoveryKeyFile?: string },
        command: RoostCommand,
      ) => {
        const { yes = false, acceptLoss = false } = options;
        const answer = await handlers.recover({
          dataDir: dataDir(io, options.data),
          off: splitNames(options.off),
          yes,
          acceptLoss,
          recoveryKeyFile: optionalPath(options.recoveryKeyFile),
        });
        await printResult(io, command, answer, formatRecover(answer));
      },
    );
}

function addRejoin(cluster: RoostCommand, io: Io, handlers: Handlers): void {
  cluster
    .command("rejoin <address>")
    .description("bring back a node that was left out by a recover; it gets its state from the node at this address (host:port of the API)")
    .option("--data <path>", CONFIG_RULES.data.about)
    .option("--accept-loss", "continue although VMs run here that the cluster does not know; they are ended")
    .option("--yes", "really do it")
    .action(async (address: string, options: { data?: string; yes?: boolean; acceptLoss?: boolean }, command: RoostCommand) => {
      const { yes = false, acceptLoss = false } = options;
      const answer = await handlers.rejoin({ dataDir: dataDir(io, options.data), address, yes, acceptLoss });
      await printResult(io, command, answer, formatRejoin(answer));
    });
}

function dataDir(io: Io, flag: string | undefined): string {
  return flag ?? io.env["ROOST_DATA"] ?? CONFIG_RULES.data.initial;
}

function splitNames(text: unknown): string[] {
  return typeof text === "string" && text !== "" ? text.split(",").map((name) => name.trim()) : [];
}

async function printResult(io: Io, command: RoostCommand, answer: object, text: string): Promise<void> {
  const format = command.outputFormat();
  if (format === "json" || format === "yaml") await printValue(io, format, answer);
  else io.out(text);
}

function formatRecover(answer: RecoverReport): string {
  const place = (term: number | null, index: number | null): string => (index === null ? "no answer" : `${index} of term ${term ?? 0}`);
  const rows = answer.nodes.map((node) => [node.name, node.fate, place(node.lastTerm, node.lastIndex), String(node.vms)]);
  const unknown = answer.nodes.filter(({ fate }) => fate === "unknown").map(({ name }) => name);
  const survivors = answer.nodes.filter(({ fate }) => fate === "survives").map(({ name }) => name);
  const lines = [
    formatTable(["NODE", "FATE", "LOG ENDS AT", "VMS"], rows),
    `\nKept: everything up to entry ${answer.lastIndex} of term ${answer.lastTerm}${answer.uncertain === 0 ? "" : `, ${answer.uncertain} of them not known to be committed`}. Lost: everything that only the other nodes had.\n`,
    answer.done
      ? `${answer.node} continues alone, in generation ${answer.generation}. Start it: roost up\n`
      : `With --yes ${answer.node} continues alone, in generation ${answer.generation}; the other nodes are refused until they rejoin.\n`,
  ];
  if (!answer.hasSecrets) {
    const key = answer.done
      ? `\`roost cluster recovery-key use\` gives ${answer.node} the key.`
      : "--recovery-key-file gives it the key; without it, --yes needs --accept-loss.";
    lines.push(
      `${answer.node} cannot read the cluster's secrets: no node can join, and no power device works. The voters of before do not believe that the cluster went on: do not start them with their data folders. ${key}\n`,
    );
  }
  if (survivors.length > 0)
    lines.push(
      `Then, on ${survivors.join(", ")}, with the agent stopped: roost cluster rejoin ADDRESS-OF-${answer.node} --yes, and roost up\n`,
    );
  const off = answer.nodes.filter(({ fate }) => fate === "off").map(({ name }) => name);
  if (off.length > 0)
    lines.push(`Switch ${off.join(", ")} on again only where they can reach ${answer.node}: then they stay out until they rejoin.\n`);
  if (unknown.length > 0)
    lines.push(
      `No VM is placed while it is unknown what ${unknown.join(", ")} do: make sure that each is off, then use --off here or roost node fence later.\n`,
    );
  return lines.join("");
}

function formatRejoin(answer: RejoinReport): string {
  const { unknown } = answer;
  if (answer.generation === answer.from)
    return answer.done
      ? `${answer.node} was not left out: the cluster is still in generation ${answer.from}. It goes on with what it has. Start it: roost up\n`
      : `${answer.node} was not left out: the cluster is still in generation ${answer.from}. With --yes it goes on with what it has.\n`;
  const vms =
    unknown.length === 0
      ? "Its VMs are left as they are."
      : `It runs VMs that the cluster does not know. They are ended when the node is back: ${unknown.join(", ")}. The others are left as they are.`;
  return answer.done
    ? `${answer.node}: from generation ${answer.from} to ${answer.generation}; its old data are kept as *${answer.aside}. Start it: roost up\n`
    : `With --yes ${answer.node} goes from generation ${answer.from} to ${answer.generation} and begins with an empty log and state; the old ones are kept beside them. ${vms}\n`;
}

function formatRestore(answer: RestoreReport): string {
  const unknown = answer.nodes.filter(({ off }) => !off).map(({ name }) => name);
  const lines = [
    formatFields([
      ["Cluster", `${answer.clusterName} (${answer.clusterId})`],
      ["Backup of", `${formatTime(answer.createdAtMs)}, revision ${answer.revision}, ${answer.vms} VMs`],
      ["Generation", answer.generation === null ? "a later one" : String(answer.generation)],
      ["Node", answer.node],
    ]),
    answer.nodes.length === 0
      ? ""
      : `\n${formatTable(
          ["NODE IN THE BACKUP", "FATE", "VMS"],
          answer.nodes.map((node) => [node.name, node.off ? "off" : "unknown", String(node.vms)]),
        )}`,
    answer.hasSecrets ? "" : "\nIts secrets are encrypted, and this host has no key for them: --recovery-key-file is needed.\n",
    answer.done ? "\nRestored. Start it: roost up\n" : "\nNothing was changed. Use --yes to do it.\n",
  ];
  if (unknown.length > 0)
    lines.push(
      `No VM starts while it is unknown what ${unknown.join(", ")} do: make sure that each is off, then use --off here or roost node fence later.\n`,
    );
  // Nobody can wait for a node that is not known.
  lines.push(
    "VMs that were created after the backup are not in it. If they still run, they are ended; their disks stay, and `roost doctor` lists the files.\n",
    "Nodes that joined after the backup are not in it, and may run VMs: first make sure that each such node is off.\n",
  );
  return lines.join("");
}
