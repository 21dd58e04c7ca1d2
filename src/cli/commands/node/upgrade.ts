/** roost upgrade: upgrades this host, or all nodes. */
import { sleep } from "../../../base/async/timeout.ts";
import { CONFIG_RULES } from "../../../model/node/config.ts";
import { invalid } from "../../../base/errors.ts";
import { isExpected } from "../../../base/failures.ts";
import { CHECKSUMS_FILE, SIGNATURE_FILE } from "../../../base/crypto/release-signature.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { connectWithFailover, connectToNode } from "../../client/context.ts";
import type { Handlers } from "../../handlers.ts";
import { type Io, isDryRun } from "../../io.ts";
import { printList } from "../../output/format.ts";
import { type GlobalOptions, type Session, withLocalSession, withSession } from "../../client/session.ts";
import { type LocalUpgrade, SWITCH_HINT } from "../../../model/upgrade/release.ts";
import { type AcceptOption, createAcceptOption, readConsents } from "../../input/accept.ts";
import { waitUntilSpared } from "./restart-wait.ts";
import { previewAll, previewLocal } from "./upgrade/preview.ts";
import { upgradeOneByOne } from "./upgrade/rolling.ts";
import { stageEverywhere } from "./upgrade/stage.ts";
import { switchTogether } from "./upgrade/switch.ts";
import {
  type ClusterUpgrade,
  fetchNodes,
  fetchUpgrade,
  isUnreachable,
  readSignature,
  sendRelease,
  type Target,
  type UpgradeResult,
  waitForEarlierUpgrades,
} from "./upgrade/targets.ts";

/** Hosts that see their turn at the same moment compete for it. */
const TURN_ATTEMPTS = 10;
const TURN_POLL_MS = 1_000;
const FINAL_CODES = ["disruption-refused", "upgrade-rolled-back", "upgrade-rollback-failed", "upgrade-failed", "upgrade-incompatible"];

export function addUpgradeCommand(program: RoostCommand, io: Io, handlers: Handlers): void {
  addInternalCommands(program, io, handlers);
  program
    .command("upgrade [file]")
    .description("Upgrade roost without stopping VMs")
    .option("--all", "Upgrade every node (run this on a voter)")
    .addOption(createAcceptOption())
    .option("--data <dir>", CONFIG_RULES.data.about)
    .addHelpText(
      "after",
      `
FILE is the Debian package, or the binary if you installed roost without one.

With --all, ${CHECKSUMS_FILE} and ${SIGNATURE_FILE} must be in the same directory as FILE.
Each node verifies them with a key in /etc/roost/release-keys and rejects older
versions.

A release of the cluster's feature level is installed on one node at a time. A
node that does not become ready is rolled back, and the upgrade stops.

A release of a new feature level is staged on every node, and then all nodes
switch to it together. If that fails, all return to the previous version. Without
--all, it is only staged. Once it is staged everywhere, --all needs no FILE.

Examples:
  roost upgrade ./roost_1.2.0_amd64.deb --all
  roost upgrade ./roost_1.2.0_amd64.deb
  roost upgrade --all
`,
    )
    .action(async (file: string | undefined, options: { all?: boolean } & AcceptOption, command: RoostCommand) => {
      const path = file === undefined || file.startsWith("/") ? file : `${io.env["PWD"] ?? process.cwd()}/${file}`;
      if (options.all === true) return await withSession(io, command, (session) => upgradeAll(session, command, handlers, path));
      if (path === undefined)
        throw invalid("FILE", "is required", "to switch to a release that is staged on every node, run `roost upgrade --all`");
      const wait = (): Promise<void> => withLocalSession(io, command, (session) => waitUntilSpared(session, readConsents(options)));
      // A context would name another host.
      await withLocalSession(io, command, () => Promise.resolve());
      const dataDir = findDataDir(io, command);
      if (isDryRun(io)) await previewLocal(io, await handlers.planUpgrade(path, dataDir), wait);
      else await print(io, command.outputFormat(), [await handlers.upgrade(path, dataDir, wait)]);
    });
}

function addInternalCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  program
    .command("upgrade-successor <pid>", { hidden: true })
    .requiredOption("--data <dir>")
    .action(async (pid: string, { data }: { data: string }) => await handlers.superviseUpgrade(data, Number(pid)));
  program
    .command("upgrade-watcher", { hidden: true })
    .requiredOption("--data <dir>")
    .action(async ({ data }: { data: string }) => await handlers.watchStagedRelease(data));
  program
    .command("upgrade-installed <file>", { hidden: true })
    .requiredOption("--data <dir>")
    .action(async (file: string, { data }: { data: string }, command: RoostCommand) => {
      const wait = (): Promise<void> => withLocalSession(io, command, (session) => waitUntilSpared(session, [], session.client, []));
      const upgrade = await upgradeInTurn(() => handlers.upgrade(file, data, wait));
      if (upgrade?.result === "staged") io.out(`roost ${upgrade.to} is staged, and ${upgrade.from} keeps running; ${SWITCH_HINT}\n`);
    });
}

/** For the package's script. All hosts may run it at once, and the cluster lets only as many voters stop as it can spare. */
async function upgradeInTurn(upgrade: () => Promise<LocalUpgrade>): Promise<LocalUpgrade | null> {
  for (let attempt = 1; ; attempt++, await sleep(TURN_POLL_MS)) {
    try {
      return await upgrade();
    } catch (thrown) {
      // `roost upgrade` has called apt, and restarts the agent itself. Or the operator has stopped it.
      if (isExpected(thrown, ["upgrade-in-progress", "agent-not-running"])) return null;
      if (isExpected(thrown, FINAL_CODES) || !isExpected(thrown, "RoostError") || attempt === TURN_ATTEMPTS) throw thrown;
    }
  }
}

function findDataDir({ env }: Io, command: RoostCommand): string {
  const { data, socket = env["ROOST_SOCKET"] ?? "" } = command.optsWithGlobals<GlobalOptions>();
  return data ?? (socket === "" ? (env["ROOST_DATA"] ?? CONFIG_RULES.data.initial) : socket.replace(/\/[^/]*$/, ""));
}

function print(io: Io, format: Session["format"], results: readonly UpgradeResult[]): Promise<void> | void {
  const texts = {
    done: "upgraded",
    same: "already up to date",
    staged: `staged; ${SWITCH_HINT}`,
    away: "unreachable; when it returns, install the package on it, or run the new binary: `./roost upgrade FILE`",
  };
  return printList(
    io,
    format,
    [...results],
    [
      { header: "NODE", cell: (row) => row.node },
      { header: "FROM", cell: (row) => row.from },
      { header: "TO", cell: (row) => row.to },
      { header: "RESULT", cell: (row) => texts[row.result] },
    ],
    (row) => row,
  );
}

async function upgradeAll(session: Session, command: RoostCommand, handlers: Handlers, path: string | undefined): Promise<void> {
  const { io, format } = session;
  const flags = command.optsWithGlobals<GlobalOptions>();
  const accepted = readConsents(command.opts());
  const nodes = await fetchNodes(session.client, session);
  const away = nodes.filter(isUnreachable);
  const ordered = upgradeOrder(nodes.filter((one) => !isUnreachable(one)));
  if (isDryRun(io)) return await previewAll(session, handlers, { path, nodes: ordered, accepted });
  using clients = new DisposableStack();
  const lasting = clients.use(await connectWithFailover(io, flags, session));
  const targets: Target[] = [];
  for (const node of ordered) targets.push({ node, client: clients.use(await connectToNode(io, flags, session, node)) });
  const upgrade = { session, handlers, accepted, targets, away, lasting };
  await waitForEarlierUpgrades(upgrade);
  const results = await (path === undefined ? switchTogether(upgrade) : installEverywhere(upgrade, path, findDataDir(io, command)));
  await print(io, format, [...away.map(({ name }) => ({ node: name, from: "", to: "", result: "away" as const })), ...results]);
}

async function installEverywhere(upgrade: ClusterUpgrade, path: string, dataDir: string): Promise<UpgradeResult[]> {
  const { session, handlers, targets, away } = upgrade;
  const signature = await readSignature(handlers, path);
  const file = await handlers.openToSend(path);
  try {
    const signed = { path, file, signature };
    if (
      (await Promise.all(targets.map((target) => fetchUpgrade(target)))).every(
        (last) => last?.phase === "staged" && last.sha256 === file.sha256,
      )
    )
      return await switchTogether(upgrade, file.sha256);
    // The file runs here only after a node has verified it.
    const { from, to } = await sendRelease(session, targets[0]!, signed);
    const release = await handlers.inspectRelease(path);
    const { level: clusterLevel } = await session.call("ClusterService", "GetCluster", {});
    if (release.level === clusterLevel) return await upgradeOneByOne(upgrade, signed);
    await stageEverywhere(upgrade, { signed, release, clusterLevel, dataDir });
    return targets.length + away.length === 1
      ? [{ node: targets[0]!.node.name, from, to, result: "done" }]
      : await switchTogether(upgrade, release.sha256);
  } finally {
    await file.close();
  }
}

/** Non-voters first and the leader last, so that there is only one election. */
function upgradeOrder(nodes: readonly Node__Output[]): Node__Output[] {
  const rank = ({ leader, role }: Node__Output): number => (leader ? 2 : role === "voter" || role === "witness" ? 1 : 0);
  return nodes.toSorted((a, b) => rank(a) - rank(b));
}
