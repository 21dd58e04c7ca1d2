/** Forecasts and dry runs come true, and no command lowers a VM's protection without saying so. */
import { EXIT } from "../../src/cli/exit.ts";
import type { View } from "../../src/model/view.ts";
import type { Run } from "./run.ts";
import type { CommandResult } from "./testbed.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import { listScheduledVms } from "../../src/model/backup/schedule.ts";
import { findLocalPool, findTarget } from "../../src/model/placement/constraints.ts";
import { listVmFirewalls } from "../../src/model/network/firewall.ts";
import { checkReplicable } from "../../src/model/replica/replica.ts";
import { createHaEvaluator } from "../../src/controllers/ha/verdict.ts";

/** What protects each VM, by `ID what`, with the words in which its loss must be reported. It shares no code with the product's comparison. */
type Safeguards = Map<string, RegExp>;

function listSafeguards(view: View): Safeguards {
  const safeguards: Safeguards = new Map();
  const schedules = [...view.backupSchedules.values()].filter(({ paused }) => paused !== true);
  const scheduled = new Set(schedules.flatMap((schedule) => listScheduledVms(view, schedule)));
  for (const vm of view.vms.values()) {
    const definition = vm.nextDefinition ?? vm.definition;
    const isLocal = [definition, vm.definition].some((one) => findLocalPool(view, one) !== null);
    const add = (what: string, has: boolean, words: RegExp): unknown => has && safeguards.set(`${vm.id} ${what}`, words);
    add("deletion protection", definition.protected === true, /lose deletion protection/);
    add("firewall", listVmFirewalls(view, definition).length > 0, /protected by any firewall/);
    add("backup schedule", scheduled.has(vm), /backed up by any schedule/);
    const isReplicated = definition.ha.maxLoss !== undefined && checkReplicable(view, definition) === null;
    const isInCloud = vm.instance !== undefined || findTarget(vm) !== null;
    add(
      "failover",
      definition.ha.enabled !== false && vm.definition.ha.enabled !== false && !isInCloud && (!isLocal || isReplicated),
      /no longer be HA-protected/,
    );
  }
  return safeguards;
}

/** Call it before a dry run. The function that it returns judges that and the real command, once the cluster is idle again. */
export function watchEffects(view: View): (dry: CommandResult, real: CommandResult) => string | null {
  const safeguards = listSafeguards(view);
  const earlier = new Map(view.vms);
  return (dry, real) => {
    const left = listSafeguards(view);
    for (const [key, words] of safeguards) {
      const vm = view.vms.get(key.split(" ")[0]!);
      if (left.has(key) || vm === undefined || vm.desired.deleted) continue;
      const silent = Object.entries({ "dry run": dry, command: real }).find(([, { out, err }]) => !words.test(out + err));
      if (silent !== undefined) return `VM ${vm.definition.name} lost its ${key.replace(/^\S+ /, "")}, but the ${silent[0]} did not say so`;
    }
    for (const [name, node] of listNamedNodes(dry.out)) {
      const vm = view.vms.get(view.vmIdByName.get(name) ?? "");
      const used = vm && findNextNode(view, vm, earlier.get(vm.id)?.generation ?? 0);
      if (used !== undefined && used !== node) return `it named ${node} for VM ${name}, which then used ${used}`;
    }
    return null;
  };
}

function listNamedNodes(out: string): [vm: string, node: string][] {
  const sentences = [...out.matchAll(/^(.+) would (?:start on|be live-migrated to) (n\d+)$/gm)];
  const rows = out.startsWith("NAME ") ? [...out.matchAll(/^(\S+) .* (n\d+)$/gm)] : [];
  const steps = [...out.matchAll(/^(\S+) +migrate +(n\d+) /gm)];
  return [...sentences, ...rows, ...steps].flatMap(([, names, node]) => names!.split(", ").map((name): [string, string] => [name, node!]));
}

/** The node of its first claim after this generation. A start that fails there may go on to another. */
function findNextNode(view: View, { history }: Vm, generation: number): string | undefined {
  const next = history.find((entry) => entry.nodeId !== null && entry.generation > generation);
  return view.nodes.get(next?.nodeId ?? "")?.name;
}

/** The step `fail-over`. Every VM that is called HA-protected comes back, on the node that `ha forecast` and `what-if` have named. */
export async function checkFailover(run: Run, nodeName: string): Promise<void> {
  const { view } = run;
  const evaluate = createHaEvaluator(view);
  const isPromised = (vm: Vm): boolean => vm.claim?.nodeId === view.nodeIdByName.get(nodeName) && evaluate(vm).code === "protected";
  const promised = run.isHealthy ? [...view.vms.values()].filter(isPromised) : [];
  const forecasts = promised.length === 0 ? {} : await readForecasts(run, nodeName);
  const others = describeOtherVms(view, nodeName);
  if (promised.length > 0) run.checked.add("failover");
  await run.step(`power-off ${nodeName}`);
  await run.requireRunning(
    promised.map(({ id }) => id),
    { mustFit: true },
  );
  // A service or a schedule may have changed what the scheduler had to place, or where there was space.
  if (describeOtherVms(view, nodeName, promised) !== others) return;
  for (const [command, targets] of Object.entries(forecasts))
    for (const { id, generation, definition } of promised) {
      const used = view.vms.has(id) ? findNextNode(view, view.vms.get(id)!, generation) : undefined;
      const named = targets.find(({ vm }) => vm === definition.name)?.to;
      if (used !== undefined && used !== named)
        run.fail(`forecast: ${command} named ${named || "no node"} for VM ${definition.name}, which then used ${used}`);
    }
}

type Targets = { vm: string; to: string }[];

async function readForecasts(run: Run, nodeName: string): Promise<Record<string, Targets>> {
  const read = async (line: string): Promise<unknown> => {
    const { code, out, err } = await run.roost(`${line} -o json`);
    if (code !== EXIT.ok) run.fail(`refused: roost ${line}: ${err}`);
    return code === EXIT.ok ? JSON.parse(out) : null;
  };
  const forecast = (await read(`ha forecast ${nodeName}`)) as { vms: Targets }[] | null;
  const whatIf = (await read(`what-if 'fail ${nodeName}'`)) as { steps: { moves: Targets }[] } | null;
  return { "ha forecast": forecast?.[0]?.vms ?? [], "what-if": whatIf?.steps[0]?.moves ?? [] };
}

function describeOtherVms(view: View, nodeName: string, moved: readonly Vm[] = []): string {
  const nodeId = view.nodeIdByName.get(nodeName);
  const others = [...view.vms.values()].filter(
    ({ id, claim }) => claim !== null && claim.nodeId !== nodeId && !moved.some((vm) => vm.id === id),
  );
  return others.map(({ id, generation }) => `${id} ${generation}`).join();
}
