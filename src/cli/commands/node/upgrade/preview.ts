/** The dry runs of `roost upgrade`. */
import { ignore } from "../../../../base/failures.ts";
import type { Node__Output } from "../../../../gen/roost/v1/node.ts";
import { applyConsent, type Consent, explainCosts } from "../../../../model/disruption/cost.ts";
import type { PlannedUpgrade, Release } from "../../../../model/upgrade/release.ts";
import type { Session } from "../../../client/session.ts";
import type { Handlers } from "../../../handlers.ts";
import { type Io, printWarnings } from "../../../io.ts";
import { requireNoRefusal } from "../restart-wait.ts";
import { readSignature } from "./targets.ts";

export async function previewLocal(io: Io, { action, to }: PlannedUpgrade, printCosts: () => Promise<void>): Promise<void> {
  if (action === "none") return;
  if (action === "restart") await printCosts();
  const steps = {
    restart: "upgrade roost on this host and restart its agent",
    stage: `stage roost ${to} on this host; it has a new feature level, so it runs once all nodes switch to it`,
    undo: `return this host to roost ${to} and its earlier state`,
  };
  io.dryRun?.()?.skip(steps[action]);
}

export async function previewAll(
  session: Session,
  handlers: Handlers,
  { path, nodes, accepted }: { path: string | undefined; nodes: readonly Node__Output[]; accepted: readonly Consent[] },
): Promise<void> {
  const { io, call } = session;
  const names = nodes.map(({ name }) => name).join(", ");
  const release = path === undefined ? null : await inspectIfTrusted(handlers, path).catch(ignore("RoostError", null));
  const { level } = await call("ClusterService", "GetCluster", {});
  if (path === undefined || (release !== null && release.level > level))
    io.dryRun?.()?.skip(`switch ${names} to ${release === null ? "the staged release" : `roost ${release.text}`} together`);
  const answers = await Promise.all(nodes.map(({ id }) => call("NodeService", "GetNode", { node: id })));
  for (const { node } of answers) if (node !== null) requireNoRefusal(node, accepted);
  printWarnings(io, explainCosts(answers.flatMap(({ node }) => applyConsent(node?.restartCosts ?? [], accepted))));
  io.dryRun?.()?.skip(`upgrade ${names}, in this order${release === null ? ", or together if the release has a new feature level" : ""}`);
}

async function inspectIfTrusted(handlers: Handlers, path: string): Promise<Release> {
  const file = await handlers.openToSend(path);
  await file.close();
  await handlers.verifyRelease(file.sha256, await readSignature(handlers, path));
  return await handlers.inspectRelease(path);
}
