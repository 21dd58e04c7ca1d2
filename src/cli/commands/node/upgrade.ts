/** roost upgrade: another version on this host, or on all nodes, one after the other. */
import { CONFIG_RULES } from "../../../model/node/config.ts";
import { asRoostError, precondition, RoostError, unavailable } from "../../../base/errors.ts";
import { fetchAllPages } from "../../../base/pagination.ts";
import { CHECKSUMS_FILE, type ReleaseSignature, SIGNATURE_FILE } from "../../../base/crypto/release-signature.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import { formatList } from "../../../base/text/format-list.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Node__Output, Upgrade__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { connectWithFailover, connectToNode } from "../../client/context.ts";
import type { UploadSource, Handlers } from "../../handlers.ts";
import type { Io } from "../../io.ts";
import { printList } from "../../output/format.ts";
import { type GlobalOptions, type Session, withSession } from "../../client/session.ts";

/** Half of what a call may carry. */
const CHUNK_BYTES = 2 * 2 ** 20;
const CHUNK_TIMEOUT_MS = 30_000;
/** Unpacks a package and asks the program in it. */
const PLAN_TIMEOUT_MS = 120_000;
const POLL_MS = 500;
/** The node itself gives up earlier, and restores the earlier program. */
const UPGRADE_TIMEOUT_MS = 15 * 60_000;
const HEALTHY_TIMEOUT_MS = 120_000;

export function addUpgradeCommand(program: RoostCommand, io: Io, handlers: Handlers): void {
  addSupervisorCommand(program, handlers);
  program
    .command("upgrade <file>")
    .description("run another version of roost on this host; VMs keep running")
    .option("--all", "on every node, one after the other; type it on a node that votes")
    .option("--data <dir>", CONFIG_RULES.data.about)
    .addHelpText(
      "after",
      `
FILE is the Debian package, or the program alone where roost was installed without the package.
With --all, ${CHECKSUMS_FILE} and ${SIGNATURE_FILE} must be in the same directory as FILE. Each node verifies them with a key
in its /etc/roost/release-keys, and refuses older versions.
If a node does not get ready with the new version, it gets its earlier one back, and --all stops there.
New features are there when all nodes have the new version. Until then every node can go back: roost upgrade OLD-FILE
`,
    )
    .action(async (file: string, options: { all?: boolean; data?: string }, command: RoostCommand) => {
      const path = file.startsWith("/") ? file : `${io.env["PWD"] ?? process.cwd()}/${file}`;
      if (options.all === true) return await withSession(io, command, (session) => upgradeAll(session, command, handlers, path));
      const format = command.outputFormat();
      const answer = await handlers.upgrade(path, options.data ?? io.env["ROOST_DATA"] ?? CONFIG_RULES.data.initial);
      await print(io, format, [{ node: answer.node, from: answer.from, to: answer.to, result: answer.isSame ? "same" : "done" }]);
    });
}

/** For the upgrade itself, which starts this process. */
function addSupervisorCommand(program: RoostCommand, handlers: Handlers): void {
  program
    .command("upgrade-successor <pid>", { hidden: true })
    .requiredOption("--data <dir>")
    .action(async (pid: string, { data }: { data: string }) => await handlers.superviseUpgrade(data, Number(pid)));
}

interface Result {
  node: string;
  from: string;
  to: string;
  result: "done" | "same" | "away";
}

function print(io: Io, format: Session["format"], results: readonly Result[]): Promise<void> | void {
  const texts = { done: "upgraded", same: "had it already", away: "did not answer: type `roost upgrade FILE` there when it is back" };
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

interface Target {
  node: Node__Output;
  client: RpcClient;
  release: ReleaseSignature;
  planned: Upgrade__Output;
}

async function upgradeAll(session: Session, command: RoostCommand, handlers: Handlers, path: string): Promise<void> {
  const { io, format } = session;
  const flags = command.optsWithGlobals<GlobalOptions>();
  const nodes = (await fetchNodes(session.client, session)).filter(({ state }) => state !== "removed");
  const away = nodes.filter(isUnreachable);
  await session.call("NodeService", "GetUpgrade", {}).catch((thrown: unknown) => {
    throw asRoostError(thrown).fault.kind === "unsupported" ? tooOldError("the node that answers") : thrown;
  });
  io.dryRun?.()?.skip(
    `upgrade ${upgradeOrder(nodes.filter((one) => !isUnreachable(one)))
      .map(({ name }) => name)
      .join(", ")}, in this order`,
  );
  const release = await readSignature(handlers, path);
  const file = await handlers.openToSend(path);
  const clients: RpcClient[] = [];
  try {
    // The agent that is asked now is upgraded as well.
    const lasting = await connectWithFailover(io, flags, session);
    clients.push(lasting);
    // Nothing changes before all nodes have the file and accept it.
    const targets: Target[] = [];
    for (const node of upgradeOrder(nodes.filter((one) => !isUnreachable(one)))) {
      const client = await connectToNode(io, flags, session, node);
      clients.push(client);
      targets.push({ node, client, release, planned: await send(session, { node, client, release }, file) });
    }
    const results: Result[] = away.map(({ name }) => ({ node: name, from: "", to: "", result: "away" }));
    for (const target of targets) {
      const { node, planned } = target;
      const { from, to } = planned;
      if (planned.phase !== "same") {
        await waitForHealthy(session, lasting, away);
        await upgradeOne(session, target).catch((thrown: unknown) => {
          const left = targets.slice(targets.indexOf(target)).map((one) => one.node.name);
          throw abortedError(thrown, node.name, left);
        });
        io.err(`${node.name}: ${from} → ${to}\n`);
      }
      results.push({ node: node.name, from, to, result: planned.phase === "same" ? "same" : "done" });
    }
    await print(io, format, results);
  } finally {
    for (const client of clients) client.close();
    await file.close();
  }
}

/** Missing files are sent as empty: each node then says what it needs, and versions from before signed releases need nothing. */
async function readSignature(handlers: Handlers, path: string): Promise<ReleaseSignature> {
  const read = async (name: string): Promise<Uint8Array> => {
    const file = await handlers.openToSend(path.replace(/[^/]*$/, name)).catch(() => null);
    try {
      return (await file?.read(0, Math.min(file.size, CHUNK_BYTES))) ?? new Uint8Array();
    } finally {
      await file?.close();
    }
  };
  return { checksums: await read(CHECKSUMS_FILE), signature: await read(SIGNATURE_FILE) };
}

async function fetchNodes(client: RpcClient, { limits }: Session): Promise<Node__Output[]> {
  return await fetchAllPages(
    (pageToken) => client.call("NodeService", "ListNodes", { pageToken }, limits),
    ({ nodes }) => nodes,
  );
}

function isUnreachable({ state }: Node__Output): boolean {
  return state === "unreachable" || state === "fenced" || state === "joining";
}

/** Voters after the others, and the leader last: so the cluster elects another one only once. */
function upgradeOrder(nodes: readonly Node__Output[]): Node__Output[] {
  const rank = ({ leader, role }: Node__Output): number => (leader ? 2 : role === "voter" || role === "witness" ? 1 : 0);
  return nodes.toSorted((a, b) => rank(a) - rank(b));
}

/** Gives the node what it does not have of the file yet. Returns what an upgrade would do there. */
async function send(
  { io }: Session,
  { node, client, release }: Omit<Target, "planned">,
  { sha256, size, read }: UploadSource,
): Promise<Upgrade__Output> {
  const limits = { timeoutMs: CHUNK_TIMEOUT_MS, signal: io.signal };
  try {
    let { received } = await client.call("NodeService", "SendProgram", { sha256, size }, limits);
    if (received < size) io.err(`${node.name}: gets the file, ${formatBytes(size - received)}\n`);
    while (received < size) {
      const data = await read(received, CHUNK_BYTES);
      ({ received } = await client.call("NodeService", "SendProgram", { sha256, size, offset: received, data }, limits));
    }
    const { upgrade } = await client.call(
      "NodeService",
      "UpgradeNode",
      { sha256, dryRun: true, ...release },
      { ...limits, timeoutMs: PLAN_TIMEOUT_MS },
    );
    return upgrade!;
  } catch (thrown) {
    const { fault, message, hint } = asRoostError(thrown);
    if (fault.kind === "unsupported") throw tooOldError(node.name);
    throw precondition(`${node.name}: ${message}`, `nothing was changed${hint === undefined ? "" : `; ${hint}`}`);
  }
}

function tooOldError(who: string): RoostError {
  return precondition(
    `${who} runs a version of roost that takes no upgrade from another node`,
    "nothing was changed; this one time copy the file to each node, one after the other, and type there: ./roost upgrade FILE",
  );
}

/** Waits until all nodes that answered at the beginning do so again. The next one could be the one too many. */
async function waitForHealthy(session: Session, client: RpcClient, away: readonly Node__Output[]): Promise<void> {
  const { io } = session;
  for (const endMs = io.nowMs() + HEALTHY_TIMEOUT_MS; ;) {
    const nodes = await fetchNodes(client, session).catch(() => null);
    const missing = nodes?.filter((node) => isUnreachable(node) && !away.some(({ id }) => id === node.id)).map(({ name }) => name);
    if (missing?.length === 0) return;
    if (io.nowMs() > endMs || io.signal.aborted)
      throw unavailable(
        missing === undefined ? "the cluster does not answer" : `${formatList(missing)} cannot be reached any more`,
        "the upgrade has stopped; when all nodes are ready again, type the same again: it goes on where it stopped",
      );
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

async function upgradeOne({ io }: Session, { client, release, planned: { sha256 } }: Target): Promise<void> {
  await client.call("NodeService", "UpgradeNode", { sha256, ...release }, { timeoutMs: PLAN_TIMEOUT_MS, signal: io.signal });
  for (const endMs = io.nowMs() + UPGRADE_TIMEOUT_MS; ;) {
    // Meanwhile no agent answers there.
    const { upgrade } = await client
      .call("NodeService", "GetUpgrade", {}, { timeoutMs: CHUNK_TIMEOUT_MS })
      .catch(() => ({ upgrade: null }));
    if (upgrade?.phase === "done") return;
    if (upgrade?.phase === "failed") throw unavailable(upgrade.reason, upgrade.hint);
    if (io.nowMs() > endMs) throw new RoostError({ kind: "timeout", what: "the upgrade", afterMs: UPGRADE_TIMEOUT_MS });
    if (io.signal.aborted) throw unavailable("interrupted; the upgrade of this node goes on by itself");
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** @param left nodes that do not have the new version */
function abortedError(thrown: unknown, name: string, left: readonly string[]): RoostError {
  const { message, hint = "" } = asRoostError(thrown);
  return unavailable(
    `the upgrade has stopped at ${name}: ${message}`,
    `${hint === "" ? "" : `${hint}; `}not upgraded: ${formatList(left)}. To go on, type the same again; to go back, run \`roost upgrade FILE\` with the earlier file on each upgraded host`,
  );
}
