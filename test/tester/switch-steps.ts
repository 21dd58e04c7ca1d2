/** Makes up a procedure from procedures/switches.ts, with the work and the faults that meet the switch. */
import { FAULTS } from "./faults.ts";
import type { Picker } from "./picker.ts";
import { NODES, SWITCH_STAGES, type SwitchStage } from "./testbed.ts";

const WAITS_MS = [200, 3_000, 20_000, 50_000, 70_000, 130_000];

export function chooseSwitch(pick: Picker): string {
  const node = pick.node();
  if (pick.chance(15)) return `switch-level ${node} ${chooseWork(pick, pick.oneOf("pinned", "staged", "planned", "parked")).join(", ")}`;
  if (pick.chance(8)) return `bad-switch ${node} ${pick.oneOf("broken", "broken-migration")}`;
  if (pick.chance(8))
    return `missed-switch ${node} ${pick.oneOf(...NODES.filter((name) => name !== node))} ${pick.oneOf("staged", "unstaged")}`;
  if (pick.chance(8)) {
    const crash = (): string => `${pick.oneOf("kill-agent", "kill-agent", "power-off")} ${pick.oneOf("all", ...NODES)}`;
    return `staged-switch ${node} ${crash()}, wait ${pick.oneOf(100, 2_050, 5_000, 40_000)}, ${crash()}`;
  }
  const first = pick.below(SWITCH_STAGES.length);
  const isAfter = (stage: SwitchStage): boolean => first > SWITCH_STAGES.indexOf(stage);
  const slow = pick.node();
  const steps = [
    ...(isAfter("planned") && pick.chance(50) ? chooseWork(pick, "planned") : []),
    // The last voter to be prepared decides before the others can, so a fault may leave it alone at the new level.
    ...(isAfter("prepared") && pick.chance(60) ? [`reach migrated ${slow}`, `pause-agent ${slow} ${500 + pick.below(100)}`] : []),
    ...aimFault(pick, SWITCH_STAGES[first]!),
    ...(pick.chance(30) ? aimFault(pick, pick.oneOf(...SWITCH_STAGES.slice(first))) : []),
    `wait ${pick.oneOf(...WAITS_MS)}`,
    // Which nodes can reach each other changes while some have switched and others have returned.
    ...(pick.chance(30) ? ["repair", chooseFault(pick), `wait ${pick.oneOf(...WAITS_MS)}`] : []),
  ];
  return `disturb-switch ${node} ${steps.join(", ")}`;
}

/** Commands that leave every guest running. */
function chooseWork(pick: Picker, stage: SwitchStage): string[] {
  const running = [...pick.view.vms.values()].filter(({ state }) => state === "running").map(({ definition }) => definition.name);
  const commands = [
    `user create ${pick.newName("user")} --role viewer`,
    ...running.flatMap((vm) => [`backup create ${vm} --store store`, `snapshot create ${vm} ${pick.newName("snap")}`, `vm migrate ${vm}`]),
  ];
  const chosen = new Set([pick.oneOf(...commands), pick.oneOf(...commands)]);
  return [`reach ${stage} any`, ...[...chosen].map((command) => `root@${pick.node()}$ roost ${command} --yes &`)];
}

function aimFault(pick: Picker, stage: SwitchStage): string[] {
  return [`reach ${stage} ${pick.oneOf("any", "any", pick.node())}`, chooseFault(pick)];
}

function chooseFault(pick: Picker): string {
  const host = pick.oneOf("A", "A", "A", "B", "C");
  const [, stallMs] = FAULTS["stall-system"].pickArguments(pick);
  return pick.oneOf(
    ...["power-off", "kill-agent", "kill-watcher"].flatMap((fault) => [`${fault} ${host}`, `${fault} ${pick.oneOf(host, "all")}`]),
    `partition ${host}`,
    `partition ${host}`,
    `pause-agent ${host} ${stallMs}`,
    `stall-system ${host} ${stallMs}`,
    `fill-system ${host}`,
    pick.oneOf("kill-command all", "interrupt"),
  );
}
