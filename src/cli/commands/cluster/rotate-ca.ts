/** roost cluster rotate-ca. */
import { sleep } from "../../../base/async/timeout.ts";
import { conflict, RoostError } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/words.ts";
import type { CaRotation__Output } from "../../../gen/roost/v1/cluster.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Session } from "../../client/session.ts";
import { printChanges } from "../../io.ts";

const POLL_MS = 500;

export function addRotateCa(cluster: RoostCommand): void {
  cluster
    .command("rotate-ca")
    .description("Replace the cluster's CA without downtime")
    .option("--finish", "Complete the rotation: stop trusting the old CA and its certificates")
    .option(...YES)
    .addHelpText(
      "after",
      `
The first run issues every node a certificate from a new CA and reports which
nodes are still pending. You can interrupt it; the rotation continues.

Both CAs are trusted until you run --finish. A context renews its certificate
automatically when you use it (it checks at most once an hour). A context that
is not used before --finish must be replaced with \`roost context create\`, and
one that holds an API token with \`roost user token create\`.

If the CA key was stolen, first let only the nodes reach each other's ports, or
the thief can get a new certificate too. Then run --finish immediately. A node
that is offline at that point needs a new token and \`roost join\` to return.
`,
    )
    .sessionAction(async (session, options: { finish?: boolean; yes?: boolean }) =>
      options.finish === true ? await finish(session, options.yes === true) : await begin(session),
    );
}

/** The rotation's progress in one line, or empty if none is in progress. */
export function formatCaRotation(change: CaRotation__Output | null): string {
  if (change === null) return "";
  const { phase, pendingNodes } = change;
  if (pendingNodes.length > 0)
    return `rotating: waiting for ${formatList(pendingNodes)} to ${phase === "trust" ? "trust the new CA" : "get a new certificate"}`;
  return phase === "trust" ? "rotating" : "rotated; the old CA is trusted until you run `roost cluster rotate-ca --finish`";
}

async function begin(session: Session): Promise<void> {
  const { io, call } = session;
  const { rotation } = await call("ClusterService", "RotateCa", {});
  const last = await follow(session, rotation, ({ phase, pendingNodes }) => phase === "issue" && pendingNodes.length === 0);
  if (last === null) return io.out("Another user has completed the rotation. Only the new CA is trusted.\n");
  if (last.phase === "trust" || last.pendingNodes.length > 0)
    return io.out(
      `The rotation will continue when the cluster can reach ${formatList(last.pendingNodes)}. To complete it without waiting, run \`roost cluster rotate-ca --finish\`.\n`,
    );
  io.out(
    "All nodes have certificates from the new CA. Contexts are renewed the next time they are used.\nGive your users at least a day, then run `roost cluster rotate-ca --finish`.\n",
  );
}

async function finish(session: Session, yes: boolean): Promise<void> {
  const { io, call } = session;
  const { name, caRotation } = await call("ClusterService", "GetCluster", {});
  const away = caRotation?.pendingNodes ?? [];
  const losses = [
    `Contexts and user certificates from the old CA of cluster ${name} will stop working.`,
    ...away.map(
      (node) => `Node ${node} does not have a new certificate yet. If it stays offline, it will need a join token to rejoin the cluster.`,
    ),
  ];
  if (caRotation !== null) await confirm(io, losses, "Stop trusting the old CA?", yes);
  let { rotation } = await call("ClusterService", "RotateCa", { finish: true });
  // The new CA has only just started signing. Reachable nodes get their certificates within seconds.
  if (rotation !== null) {
    const listUnconfirmed = (change: CaRotation__Output | null): string[] =>
      change?.pendingNodes.filter((node) => !away.includes(node)) ?? [];
    const late = listUnconfirmed(await follow(session, rotation, (change) => listUnconfirmed(change).length === 0));
    if (late.length > 0)
      throw new RoostError(
        { kind: "timeout", what: `waiting for ${formatList(late)} to get a new certificate`, afterMs: session.waitMs },
        "the old CA is still trusted; run the command again",
      );
    ({ rotation } = await call("ClusterService", "RotateCa", { finish: true }));
  }
  if (rotation !== null) throw conflict("ca-rotation-changed", `the CA is ${formatCaRotation(rotation)}`, "run the command again");
  io.out("Only the new CA is trusted. Create a new state backup, because older backups contain the old key.\n");
}

/** Prints progress until `holds` is true, the rotation completes or the wait times out. Returns the last status. */
async function follow(
  { io, call, waitMs }: Session,
  first: CaRotation__Output | null,
  holds: (change: CaRotation__Output) => boolean,
): Promise<CaRotation__Output | null> {
  io.dryRun?.()?.skip("wait for the nodes to get new certificates");
  const endMs = io.nowMs() + waitMs;
  const report = printChanges(io);
  for (let change = first; ;) {
    if (change === null || holds(change) || io.signal.aborted || io.nowMs() > endMs) return change;
    report(`the CA is ${formatCaRotation(change)}`);
    await sleep(POLL_MS);
    change = (await call("ClusterService", "GetCluster", {})).caRotation;
  }
}
