/** Judges the health checks by what the run has broken. It uses none of the product's verdicts. */
import { isResponsive } from "../../src/model/node/node.ts";
import type { View } from "../../src/model/view.ts";
import type { FaultName } from "./faults.ts";
import type { Run } from "./run.ts";
import type { Watcher } from "./state.ts";
import { listHosts } from "./testbed.ts";

interface Diagnosis {
  findings: { code: string; location: string; subject: string }[];
  gaps: { location: string; reason: string }[];
}

/** For the periodic reports, and for the claims of a failed node to expire. */
const NOTICE_MS = 75_000;
/** The leader may have judged the state this long before its command is applied. */
const PROPOSAL_MS = 10_000;
/** Only the node itself can see these. */
const SEEN_ON_NODE =
  /^(?:pool|pool-room|pool-degraded|network|clock|host|hypervisor|keeper|lost-volume|lost-detached-volume|damaged-volume|controller-failing)$/;

const isAbout =
  (subject: string, where?: string) =>
  (found: Diagnosis): boolean =>
    found.findings.some((one) => one.subject === subject && (where === undefined || one.location.endsWith(where)));
const isNodeUnknown =
  (node: string) =>
  (found: Diagnosis): boolean =>
    found.gaps.some(({ location }) => location === node);

/** What must show once a fault has lasted. Null: its object is not in use. */
const SYMPTOMS: Partial<Record<FaultName, (view: View, target: string) => ((found: Diagnosis) => boolean) | null>> = {
  "power-off": (view, node) => (view.nodeIdByName.has(node) ? isNodeUnknown(node) : null),
  partition: (view, node) => (view.nodeIdByName.has(node) ? isNodeUnknown(node) : null),
  "fail-disk": (view, node) => findPoolSymptom(view, node),
  stall: (view, target) => (target === "backups" ? findStoreSymptom(view, "store") : findPoolSymptom(view, target)),
  fill: (view, target) => (target === "backups" ? findStoreSymptom(view, "store") : findPoolSymptom(view, target)),
  "hide-store": findStoreSymptom,
};

function findPoolSymptom(view: View, target: string): ((found: Diagnosis) => boolean) | null {
  const pool = view.pools.get(view.poolIdByName.get(target === "shared" ? "shared" : "fast") ?? "");
  if (pool?.kind !== "dir" || (target !== "shared" && !listHosts(view).includes(target))) return null;
  return (found) => isAbout(`pool ${pool.name}`)(found) || found.gaps.some(({ location }) => target === "shared" || location === target);
}

function findStoreSymptom(view: View, name: string): ((found: Diagnosis) => boolean) | null {
  const isUsed = view.backupStores.values().some((store) => store.name === name && store.address.kind !== "s3");
  return isUsed ? isAbout(`backup store ${name}`) : null;
}

/** The step `check-health`: the object of each fault that lasts has stopped being ok, for the doctor and for `roost status`. */
export async function checkHealth(run: Run): Promise<void> {
  const symptoms = run.lastingFaults.flatMap(([name, target = ""]) => {
    const isShown = SYMPTOMS[name]?.(run.view, target);
    return isShown ? { fault: `${name} ${target}`, isShown } : [];
  });
  const isCut = (node: string): boolean =>
    run.lastingFaults.some(([name, target]) => /^(?:power-off|partition|jump-clock)$/.test(name) && target === node);
  const node = listHosts(run.view).find((name) => !isCut(name) && run.testbed.findAgent(name) !== undefined);
  if (symptoms.length === 0 || node === undefined) return;
  await run.waitUntil(() => false, NOTICE_MS);
  const { out } = await run.roost("doctor -o json", node);
  // Without a quorum it fails, which is not ok either.
  if (out === "") return;
  run.checked.add("health");
  const found = JSON.parse(out) as Diagnosis;
  for (const { fault, isShown } of symptoms) if (!isShown(found)) run.fail(`false green: the doctor does not show ${fault}`);
  if (/"health": "ok"/.test((await run.roost("status -o json", node)).out))
    run.fail(`false green: the status is ok in spite of ${symptoms[0]!.fault}`);
}

/** Once everything is repaired, every check can run. */
export async function requireNoGaps(run: Run): Promise<void> {
  for (const { reason } of (JSON.parse((await run.roost("doctor -o json")).out) as Diagnosis).gaps) run.fail(`unknown: ${reason}`);
}

/** No alert ends while nobody can see its object, or while its VM is still down. */
export function watchAlerts(view: View, fail: (violation: string) => void): Watcher {
  return ({ command, atMs }) => {
    if (command.type !== "alert.change") return;
    for (const { code, where, subject, about, storedIn, endedAtMs } of command.end.flatMap((id) => view.alerts.get(id) ?? [])) {
      if (endedAtMs !== undefined) continue;
      const node = view.nodes.get(view.nodeIdByName.get(storedIn?.node ?? where) ?? "");
      const isSilent = node !== undefined && node.state !== "removed" && !isResponsive(node) && atMs - node.stateSinceMs > PROPOSAL_MS;
      const pool = storedIn?.pool ?? (about?.kind === "pool" ? about.name : undefined);
      if (isSilent && SEEN_ON_NODE.test(code) && (pool === undefined || view.poolIdByName.has(pool)))
        fail(`false green: the alert ${code} about ${subject} has ended while ${node.name} is ${node.state}`);
      const vm = view.vms.get(view.vmIdByName.get(about?.kind === "vm" ? about.name : "") ?? "");
      if (
        /^vm-(?:down|stranded)$/.test(code) &&
        vm?.state === "pending" &&
        atMs - vm.stateSinceMs > PROPOSAL_MS &&
        vm.desired.power === "on"
      )
        fail(`false green: the alert ${code} has ended while VM ${vm.definition.name} is pending`);
    }
  };
}
