/** roost cluster rotate-ca. */
import { RoostError } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/format-list.ts";
import type { CaRotation__Output } from "../../../gen/roost/v1/cluster.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Session } from "../../client/session.ts";

const POLL_MS = 500;

export function addRotateCa(cluster: RoostCommand): void {
  cluster
    .command("rotate-ca")
    .description("replace the cluster's CA and its key while everything runs")
    .option("--finish", "end it: the CA of before is not trusted any more, nor any certificate of it")
    .option(...YES)
    .addHelpText(
      "after",
      `
First it gives all nodes certificates of a new CA. It says who is missing, and can be interrupted: the cluster goes on by itself.
Until --finish both CAs are trusted. Contexts get new certificates by themselves when they are used, an hour after their last look at the cluster at
the latest. Users who do not use theirs before --finish need new ones: roost context issue. So do files with API tokens: roost user token create.
After a theft type --finish at once. A node that is away then needs a join token to come back: roost join on it.
`,
    )
    .sessionAction(async (session, options: { finish?: boolean; yes?: boolean }) =>
      options.finish === true ? await finish(session, options.yes === true) : await begin(session),
    );
}

/** One line for people; empty if the CA is not being replaced. */
export function formatCaRotation(change: CaRotation__Output | null): string {
  if (change === null) return "";
  const { phase, pendingNodes } = change;
  if (pendingNodes.length > 0)
    return `being replaced: ${formatList(pendingNodes)} ${phase === "trust" ? "must learn to trust the new one" : "must get a new certificate"}`;
  return phase === "trust" ? "being replaced" : "replaced; the one of before is trusted until `roost cluster rotate-ca --finish`";
}

async function begin(session: Session): Promise<void> {
  const { io, call } = session;
  const { rotation } = await call("ClusterService", "RotateCa", { requestId: io.newId() });
  const last = await follow(session, rotation, ({ phase, pendingNodes }) => phase === "issue" && pendingNodes.length === 0);
  if (last === null) return io.out("somebody else has ended it: only the new CA is trusted\n");
  if (last.phase === "trust" || last.pendingNodes.length > 0)
    return io.out(
      `it goes on by itself when ${formatList(last.pendingNodes)} can be reached; \`roost cluster rotate-ca --finish\` goes on without\n`,
    );
  io.out(
    "All nodes have certificates of the new CA. Contexts get theirs when they are used again; give users a day or more for that, then: roost cluster rotate-ca --finish\n",
  );
}

async function finish(session: Session, yes: boolean): Promise<void> {
  const { io, call } = session;
  const { name, caRotation } = await call("ClusterService", "GetCluster", {});
  const away = caRotation?.pendingNodes ?? [];
  const losses = [
    `cluster ${name}: contexts and certificates that users got before the CA was replaced stop working`,
    ...away.map((node) => `${node}: is not so far yet; if it stays away, it needs a join token to come back`),
  ];
  if (caRotation !== null) await confirm(io, losses, "End the CA of before?", yes);
  let { rotation } = await call("ClusterService", "RotateCa", { finish: true, requestId: io.newId() });
  // The new CA signs only now: whoever is there gets its certificate within seconds.
  if (rotation !== null) {
    await follow(session, rotation, ({ pendingNodes }) => pendingNodes.every((node) => away.includes(node)));
    ({ rotation } = await call("ClusterService", "RotateCa", { finish: true, requestId: io.newId() }));
  }
  if (rotation !== null) throw new RoostError({ kind: "conflict", reason: `the CA is ${formatCaRotation(rotation)}` }, "type it again");
  io.out("only the new CA is trusted. Create a new state backup, because older ones contain the old key\n");
}

/** Tells how far it is until that holds, it is over, or the time is. Returns where it stands then. */
async function follow(
  { io, call, waitMs }: Session,
  first: CaRotation__Output | null,
  holds: (change: CaRotation__Output) => boolean,
): Promise<CaRotation__Output | null> {
  io.dryRun?.()?.skip("wait for the nodes to get new certificates");
  const endMs = io.nowMs() + waitMs;
  let lastPrinted = "";
  for (let change = first; ;) {
    if (change === null || holds(change) || io.signal.aborted || io.nowMs() > endMs) return change;
    const text = `the CA is ${formatCaRotation(change)}`;
    if (text !== lastPrinted) io.err(`${text}\n`);
    lastPrinted = text;
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    change = (await call("ClusterService", "GetCluster", {})).caRotation;
  }
}
