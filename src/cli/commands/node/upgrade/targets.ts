/** What both kinds of `roost upgrade --all` do with a node: upload the release, start its upgrade, and wait for the result. */
import { sleep } from "../../../../base/async/timeout.ts";
import { CHECKSUMS_FILE, type ReleaseSignature, SIGNATURE_FILE } from "../../../../base/crypto/release-signature.ts";
import { asRoostError, precondition, RoostError, unavailable } from "../../../../base/errors.ts";
import { ignore } from "../../../../base/failures.ts";
import type { RpcClient } from "../../../../base/rpc/client.ts";
import { formatList } from "../../../../base/text/words.ts";
import { formatBytes } from "../../../../base/units.ts";
import type { Node__Output, Upgrade__Output } from "../../../../gen/roost/v1/node.ts";
import type { Cause, Consent } from "../../../../model/disruption/cost.ts";
import { PLAN_VALID_MS } from "../../../../model/upgrade/switch.ts";
import { getCallLimits, type Session } from "../../../client/session.ts";
import type { Handlers, UploadSource } from "../../../handlers.ts";
import { printChanges } from "../../../io.ts";

/** Half of the maximum request size. */
const CHUNK_BYTES = 2 * 2 ** 20;
const CHUNK_TIMEOUT_MS = 30_000;
/** Allows time to unpack the package and run its binary. */
const PLAN_TIMEOUT_MS = 120_000;
export const POLL_MS = 500;
/** Longer than the node's own timeout, after which it rolls back. */
const UPGRADE_TIMEOUT_MS = 15 * 60_000;
export const HEALTHY_TIMEOUT_MS = 120_000;

/** In a switch, all nodes are parked, so nothing depends on the quorum. */
export const FREE_IN_A_SWITCH: readonly Cause[] = ["quorum", "downtime"];

export interface Target {
  node: Node__Output;
  client: RpcClient;
}

export interface ClusterUpgrade {
  session: Session;
  handlers: Handlers;
  accepted: Consent[];
  /** The reachable nodes: non-voters first, and the leader last. */
  targets: Target[];
  away: Node__Output[];
  /** Fails over to other nodes, because the agent that serves the session is restarted too. */
  lasting: RpcClient;
}

export interface SignedRelease {
  path: string;
  file: UploadSource;
  signature: ReleaseSignature;
}

export interface UpgradeResult {
  node: string;
  from: string;
  to: string;
  result: "done" | "same" | "staged" | "away";
}

/** Missing files are sent empty: each node reports what it needs. */
export async function readSignature(handlers: Handlers, path: string): Promise<ReleaseSignature> {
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

export async function fetchNodes(client: RpcClient, { limits }: Session): Promise<Node__Output[]> {
  const { nodes } = await client.call("NodeService", "ListNodes", {}, limits);
  return nodes.filter(({ state }) => state !== "removed");
}

export function isUnreachable({ state }: Node__Output): boolean {
  return state === "unreachable" || state === "fenced" || state === "joining";
}

/** Uploads the part of the file that the node is missing. */
export async function upload(
  session: Session,
  { node, client }: Target,
  { sha256, size, read }: Omit<UploadSource, "close">,
): Promise<void> {
  const { io } = session;
  const limits = getCallLimits(session, CHUNK_TIMEOUT_MS);
  let { received } = await client.call("NodeService", "SendProgram", { sha256, size }, limits);
  if (size - received > CHUNK_BYTES) io.err(`${node.name}: uploading ${formatBytes(size - received)}\n`);
  while (received < size) {
    const data = await read(received, CHUNK_BYTES);
    ({ received } = await client.call("NodeService", "SendProgram", { sha256, size, offset: received, data }, limits));
  }
}

/** Returns what the node would do with the release. The node has then verified its signature. */
export async function sendRelease(session: Session, target: Target, { file, signature }: SignedRelease): Promise<Upgrade__Output> {
  try {
    await upload(session, target, file);
    const request = { sha256: file.sha256, dryRun: true, ...signature };
    const { upgrade } = await target.client.call("NodeService", "UpgradeNode", request, {
      timeoutMs: PLAN_TIMEOUT_MS,
      signal: session.io.signal,
    });
    return upgrade!;
  } catch (thrown) {
    const { message, hint } = asRoostError(thrown);
    throw precondition("upgrade-blocked", `${target.node.name}: ${message}`, `nothing was changed${hint === undefined ? "" : `; ${hint}`}`);
  }
}

/** Null while the agent is restarting. */
export async function fetchUpgrade({ client }: Target, timeoutMs = CHUNK_TIMEOUT_MS): Promise<Upgrade__Output | null> {
  return (await client.call("NodeService", "GetUpgrade", {}, { timeoutMs }).catch(ignore("RoostError", null)))?.upgrade ?? null;
}

/** After a command has ended between the plan of a switch and its first stop, the nodes keep waiting for that stop until the plan expires. */
export async function waitForEarlierUpgrades({ session: { io }, targets }: ClusterUpgrade): Promise<void> {
  const report = printChanges(io);
  const endMs = io.nowMs() + PLAN_VALID_MS;
  for (const target of targets)
    while ((await fetchUpgrade(target))?.phase === "running" && io.nowMs() < endMs && !io.signal.aborted) {
      report(`Waiting for an earlier upgrade of ${target.node.name} to end`);
      await sleep(POLL_MS);
    }
}

/** Resolves once the node's upgrade has reached the phase. */
export async function upgradeNode(
  { session: { io }, accepted }: ClusterUpgrade,
  target: Target,
  { file, signature }: SignedRelease,
  phase: "done" | "staged",
): Promise<void> {
  const request = { sha256: file.sha256, ...signature, accept: accepted };
  await target.client.call("NodeService", "UpgradeNode", request, { timeoutMs: PLAN_TIMEOUT_MS, signal: io.signal });
  for (const endMs = io.nowMs() + UPGRADE_TIMEOUT_MS; ; await sleep(POLL_MS)) {
    const upgrade = await fetchUpgrade(target);
    if (upgrade !== null && upgrade.reason !== "") throw unavailable("upgrade-failed", upgrade.reason, upgrade.hint);
    if (upgrade?.phase === phase) return;
    if (io.nowMs() > endMs) throw new RoostError({ kind: "timeout", what: "the upgrade", afterMs: UPGRADE_TIMEOUT_MS });
    if (io.signal.aborted) throw unavailable("cancelled", "interrupted; this node's upgrade continues in the background");
  }
}

/** Waits until every node that was reachable at the start is reachable again, because restarting another could lose quorum. */
export async function waitForHealthy({ session, lasting, away }: ClusterUpgrade): Promise<void> {
  const { io } = session;
  for (const endMs = io.nowMs() + HEALTHY_TIMEOUT_MS; ;) {
    const nodes = await fetchNodes(lasting, session).catch(ignore("RoostError"));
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

/** A release that responds, but cannot start VMs, must not reach every node, nor count as a success. */
export async function requireCanStartVms({ session, lasting }: ClusterUpgrade, upgraded: readonly Target[]): Promise<void> {
  for (const endMs = session.io.nowMs() + HEALTHY_TIMEOUT_MS; upgraded.length > 0; await sleep(POLL_MS)) {
    const nodes = await fetchNodes(lasting, session);
    const broken = nodes.filter(({ id, state }) => state === "not-ready" && upgraded.some(({ node }) => node.id === id));
    if (broken.length === 0) return;
    const hint = `see \`roost node show ${broken[0]!.name}\`, and fix that before you resume the upgrade`;
    if (session.io.nowMs() > endMs)
      throw unavailable("upgrade-failed", `${formatList(broken.map(({ name }) => name))} cannot start VMs with the new version`, hint);
  }
}
