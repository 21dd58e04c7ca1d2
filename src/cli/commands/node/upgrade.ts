/** roost upgrade: upgrades this host, or all nodes one at a time. */
import { sleep } from "../../../base/async/timeout.ts";
import { CONFIG_RULES } from "../../../model/node/config.ts";
import { asRoostError, precondition, RoostError, unavailable } from "../../../base/errors.ts";
import { ignore } from "../../../base/failures.ts";
import { fetchAllPages } from "../../../base/pagination.ts";
import { CHECKSUMS_FILE, type ReleaseSignature, SIGNATURE_FILE } from "../../../base/crypto/release-signature.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import { formatList } from "../../../base/text/words.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Node__Output, Upgrade__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { connectWithFailover, connectToNode } from "../../client/context.ts";
import type { UploadSource, Handlers } from "../../handlers.ts";
import { type Io, isDryRun, printWarnings } from "../../io.ts";
import { printList } from "../../output/format.ts";
import { type GlobalOptions, type Session, withLocalSession, withSession } from "../../client/session.ts";
import { applyConsent, type Consent, explainCosts } from "../../../model/disruption/cost.ts";
import { type AcceptOption, createAcceptOption, readConsents } from "../../input/accept.ts";
import { requireNoRefusal, waitUntilSpared } from "./restart-wait.ts";

/** Half of the maximum request size. */
const CHUNK_BYTES = 2 * 2 ** 20;
const CHUNK_TIMEOUT_MS = 30_000;
/** Allows time to unpack the package and run its binary. */
const PLAN_TIMEOUT_MS = 120_000;
const POLL_MS = 500;
/** Longer than the node's own timeout, after which it rolls back. */
const UPGRADE_TIMEOUT_MS = 15 * 60_000;
const HEALTHY_TIMEOUT_MS = 120_000;

export function addUpgradeCommand(program: RoostCommand, io: Io, handlers: Handlers): void {
  addSupervisorCommand(program, handlers);
  program
    .command("upgrade <file>")
    .description("Upgrade roost without stopping VMs")
    .option("--all", "Upgrade every node, one at a time (run this on a voter)")
    .addOption(createAcceptOption())
    .option("--data <dir>", CONFIG_RULES.data.about)
    .addHelpText(
      "after",
      `
FILE is the Debian package, or the binary if you installed roost without one.

With --all, ${CHECKSUMS_FILE} and ${SIGNATURE_FILE} must be in the same directory as FILE.
Each node verifies them with a key in /etc/roost/release-keys and rejects older
versions. A node that does not become ready is rolled back, and the upgrade stops.

New features are enabled once all nodes are upgraded. Until then, you can roll
back any node with \`roost upgrade OLD-FILE\`.

Examples:
  roost upgrade ./roost_1.2.0_amd64.deb
  roost upgrade ./roost_1.2.0_amd64.deb --all
`,
    )
    .action(async (file: string, options: { all?: boolean; data?: string } & AcceptOption, command: RoostCommand) => {
      const path = file.startsWith("/") ? file : `${io.env["PWD"] ?? process.cwd()}/${file}`;
      if (options.all === true) return await withSession(io, command, (session) => upgradeAll(session, command, handlers, path));
      await withLocalSession(io, command, (session) => waitUntilSpared(session, readConsents(options)));
      const format = command.outputFormat();
      const answer = await handlers.upgrade(path, options.data ?? io.env["ROOST_DATA"] ?? CONFIG_RULES.data.initial);
      await print(io, format, [{ node: answer.node, from: answer.from, to: answer.to, result: answer.isSame ? "same" : "done" }]);
    });
}

/** Internal: the upgrade starts this process to supervise itself. */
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
  const texts = { done: "upgraded", same: "already up to date", away: "unreachable; run `roost upgrade FILE` on it when it returns" };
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
  const accepted = readConsents(command.opts());
  const nodes = (await fetchNodes(session.client, session)).filter(({ state }) => state !== "removed");
  const away = nodes.filter(isUnreachable);
  await session.call("NodeService", "GetUpgrade", {}).catch((thrown: unknown) => {
    throw asRoostError(thrown).fault.kind === "unsupported" ? tooOldError("the node you are connected to") : thrown;
  });
  const ordered = upgradeOrder(nodes.filter((one) => !isUnreachable(one)));
  if (isDryRun(io)) await previewCosts(session, ordered, accepted);
  io.dryRun?.()?.skip(`upgrade ${ordered.map(({ name }) => name).join(", ")}, in this order`);
  const release = await readSignature(handlers, path);
  const file = await handlers.openToSend(path);
  const clients: RpcClient[] = [];
  try {
    // The agent that serves this session is restarted too.
    const lasting = await connectWithFailover(io, flags, session);
    clients.push(lasting);
    // Change nothing until every node has received and accepted the file.
    const targets: Target[] = [];
    for (const node of ordered) {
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
        await requireStillReady(session, lasting, targets.slice(0, targets.indexOf(target)));
        await waitUntilSpared(session, accepted, target.client);
        await upgradeOne(session, target, accepted).catch((thrown: unknown) => {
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

async function previewCosts({ io, call }: Session, nodes: readonly Node__Output[], accepted: readonly Consent[]): Promise<void> {
  const answers = await Promise.all(nodes.map(({ id }) => call("NodeService", "GetNode", { node: id })));
  for (const { node } of answers) if (node !== null) requireNoRefusal(node, accepted);
  printWarnings(io, explainCosts(answers.flatMap(({ node }) => applyConsent(node?.restartCosts ?? [], accepted))));
}

/** Missing files are sent empty: each node reports what it needs. */
async function readSignature(handlers: Handlers, path: string): Promise<ReleaseSignature> {
  const read = async (name: string): Promise<Uint8Array> => {
    const file = await handlers.openToSend(path.replace(/[^/]*$/, name)).catch(ignore("not-found"));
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

/** Non-voters first and the leader last, so that there is only one election. */
function upgradeOrder(nodes: readonly Node__Output[]): Node__Output[] {
  const rank = ({ leader, role }: Node__Output): number => (leader ? 2 : role === "voter" || role === "witness" ? 1 : 0);
  return nodes.toSorted((a, b) => rank(a) - rank(b));
}

/** Uploads the part of the file that the node is missing, and returns the node's upgrade plan. */
async function send(
  { io }: Session,
  { node, client, release }: Omit<Target, "planned">,
  { sha256, size, read }: UploadSource,
): Promise<Upgrade__Output> {
  const limits = { timeoutMs: CHUNK_TIMEOUT_MS, signal: io.signal };
  try {
    let { received } = await client.call("NodeService", "SendProgram", { sha256, size }, limits);
    if (received < size) io.err(`${node.name}: uploading ${formatBytes(size - received)}\n`);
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
    throw precondition("upgrade-blocked", `${node.name}: ${message}`, `nothing was changed${hint === undefined ? "" : `; ${hint}`}`);
  }
}

function tooOldError(who: string): RoostError {
  return precondition(
    "upgrade-unsupported",
    `${who} is running a version of roost that does not support remote upgrades`,
    "nothing was changed; for this upgrade, copy the file to each node in turn and run `./roost upgrade FILE` there",
  );
}

/** Waits until every node that was reachable at the start is reachable again, because restarting another could lose quorum. */
async function waitForHealthy(session: Session, client: RpcClient, away: readonly Node__Output[]): Promise<void> {
  const { io } = session;
  for (const endMs = io.nowMs() + HEALTHY_TIMEOUT_MS; ;) {
    const nodes = await fetchNodes(client, session).catch(ignore("RoostError"));
    const missing = nodes?.filter((node) => isUnreachable(node) && !away.some(({ id }) => id === node.id)).map(({ name }) => name);
    if (missing?.length === 0) return;
    if (io.nowMs() > endMs || io.signal.aborted)
      throw unavailable(
        "upgrade-failed",
        missing === undefined ? "the cluster is not responding" : `lost contact with ${formatList(missing)}`,
        "the upgrade has stopped; when all nodes are ready, run the same command to resume it",
      );
    await sleep(POLL_MS);
  }
}

/** A release that responds, but cannot start VMs, must not reach every node. */
async function requireStillReady(session: Session, client: RpcClient, upgraded: readonly Target[]): Promise<void> {
  const wereReady = new Set(upgraded.filter(({ node }) => node.state !== "not-ready").map(({ node }) => node.id));
  for (const endMs = session.io.nowMs() + HEALTHY_TIMEOUT_MS; wereReady.size > 0; await sleep(POLL_MS)) {
    const broken = (await fetchNodes(client, session)).filter(({ id, state }) => state === "not-ready" && wereReady.has(id));
    if (broken.length === 0) return;
    const hint = `the upgrade has stopped; see \`roost node show ${broken[0]!.name}\`, and fix that before you resume it`;
    if (session.io.nowMs() > endMs)
      throw unavailable("upgrade-failed", `${formatList(broken.map(({ name }) => name))} cannot start VMs since the upgrade`, hint);
  }
}

async function upgradeOne({ io }: Session, { client, release, planned: { sha256 } }: Target, accept: Consent[]): Promise<void> {
  await client.call("NodeService", "UpgradeNode", { sha256, ...release, accept }, { timeoutMs: PLAN_TIMEOUT_MS, signal: io.signal });
  for (const endMs = io.nowMs() + UPGRADE_TIMEOUT_MS; ;) {
    // The call fails while the agent is restarting.
    const { upgrade } = await client
      .call("NodeService", "GetUpgrade", {}, { timeoutMs: CHUNK_TIMEOUT_MS })
      .catch(ignore("RoostError", { upgrade: null }));
    if (upgrade?.phase === "done") return;
    if (upgrade?.phase === "failed") throw unavailable("upgrade-failed", upgrade.reason, upgrade.hint);
    if (io.nowMs() > endMs) throw new RoostError({ kind: "timeout", what: "the upgrade", afterMs: UPGRADE_TIMEOUT_MS });
    if (io.signal.aborted) throw unavailable("cancelled", "interrupted; this node's upgrade continues in the background");
    await sleep(POLL_MS);
  }
}

/** @param left The nodes that have not been upgraded. */
function abortedError(thrown: unknown, name: string, left: readonly string[]): RoostError {
  const { message, hint = "" } = asRoostError(thrown);
  return unavailable(
    "upgrade-failed",
    `the upgrade stopped at ${name}: ${message}`,
    `${hint === "" ? "" : `${hint}; `}not upgraded: ${formatList(left)}. Run the same command to resume, or roll back by running \`roost upgrade OLD-FILE\` on each upgraded host`,
  );
}
