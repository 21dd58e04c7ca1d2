/** Makes a command that stops a node wait until the cluster storage can spare it. */
import { sleep } from "../../../base/async/timeout.ts";
import { precondition } from "../../../base/errors.ts";
import { ignore } from "../../../base/failures.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import type { Session } from "../../client/session.ts";
import { isDryRun, printChanges } from "../../io.ts";

export const SKIP_STORAGE_WAIT = ["--force", "Do not wait until the cluster storage can spare the node"] as const;

const POLL_MS = 1_000;

/** Waits for the node that `client` is connected to. A node that cannot be asked is left to the command, which explains that better. */
export async function waitForStorage({ io, limits, waitMs, client: own }: Session, client: RpcClient = own): Promise<void> {
  if (isDryRun(io)) return;
  const fetchNode = async (): Promise<Node__Output | null> => {
    // A node must be able to stop without quorum.
    const consistency = "CONSISTENCY_STALE";
    const { read } = await client.call("NodeService", "ListNodes", { pageSize: 1, consistency }, limits);
    return (await client.call("NodeService", "GetNode", { node: read?.nodeId ?? "", consistency }, limits)).node;
  };
  const endMs = io.nowMs() + waitMs;
  const report = printChanges(io);
  // Not a timeout: a node that is only slow would then stop unchecked.
  const first = await fetchNode().catch(ignore(["unavailable", "denied", "not-found", "precondition"], null));
  for (let node = first; node !== null && node.storageWait !== ""; node = await fetchNode()) {
    if (io.nowMs() > endMs || io.signal.aborted) {
      const hint = "check `roost storage show`, wait longer with `--timeout`, or pass `--force`, which may block the I/O of VMs";
      throw precondition("storage-at-risk", `${node.name} cannot stop now: ${node.storageWait}`, hint);
    }
    report(`${node.name}: waiting for storage: ${node.storageWait}`);
    await sleep(POLL_MS);
  }
}
