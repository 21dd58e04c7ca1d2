/** The dry runs of `roost upgrade`. */
import { ignore } from "../../../../base/failures.ts";
import type { Node__Output } from "../../../../gen/roost/v1/node.ts";
import { applyConsent, type Consent, explainCosts } from "../../../../model/disruption/cost.ts";
import type { PlannedUpgrade, Release } from "../../../../model/upgrade/release.ts";
import type { Session } from "../../../client/session.ts";
import type { Handlers } from "../../../handlers.ts";
import { type Io, printWarnings } from "../../../io.ts";
import { requireNoRefusal } from "../restart-wait.ts";
import { requireStaged } from "./switch.ts";
import { FREE_IN_A_SWITCH, readSignature } from "./targets.ts";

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
  const { level, read } = await call("ClusterService", "GetCluster", {});
  // Asking the other nodes would need a certificate, and issuing one is a change.
  const own = nodes.filter(({ id }) => id === read?.nodeId).map((node) => ({ node, client: session.client }));
  const switchTo = path === undefined ? (await requireStaged(own)).to : release !== null && release.level > level ? release.text : null;
  const ignored = switchTo === null ? [] : FREE_IN_A_SWITCH;
  const answers = await Promise.all(nodes.map(({ id }) => call("NodeService", "GetNode", { node: id })));
  for (const { node } of answers) if (node !== null) requireNoRefusal(node, accepted, ["quorum", ...ignored]);
  const costs = answers.flatMap(({ node }) => applyConsent(node?.restartCosts ?? [], accepted));
  printWarnings(io, explainCosts(costs.filter(({ cause }) => !ignored.includes(cause))));
  const unsure = release === null ? ", or together if the release has a new feature level" : "";
  io.dryRun?.()?.skip(switchTo === null ? `upgrade ${names}, in this order${unsure}` : `switch ${names} to roost ${switchTo} together`);
}

async function inspectIfTrusted(handlers: Handlers, path: string): Promise<Release> {
  const file = await handlers.openToSend(path);
  await file.close();
  await handlers.verifyRelease(file.sha256, await readSignature(handlers, path));
  return await handlers.inspectRelease(path);
}
