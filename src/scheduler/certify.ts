/** Repeats an attempt and notes what each decision saw (SCH-17). */
import { markArena, rewindArena } from "./arena.ts";
import type { Arena } from "./arena.ts";
import { liftItem, itemScorer, assignItem } from "./attempt.ts";
import type { Attempt } from "./attempt.ts";
import { FILTERS } from "./filters.ts";
import type { Item } from "./items.ts";
import type { Scorer } from "./scorers.ts";
import { surveyNodes } from "./survey.ts";
import type { Survey } from "./survey.ts";
import type { Decision, PlanKind } from "./types.ts";

const TOP_NODES = 5;

/** Called before each decision, while the item's own part is out of the arena's sums. */
export type DecisionHook = (position: number, item: Item) => void;

/** Repeats the attempt's decisions on the arena and calls `watch` before each. Leaves the arena as it was. */
export function playback(arena: Arena, items: readonly Item[], attempt: Attempt, kind: PlanKind, watch: DecisionHook): void {
  const before = markArena(arena);
  for (const [position, k] of attempt.order.entries()) {
    const item = items[k]!;
    liftItem(arena, item, kind);
    watch(position, item);
    assignItem(arena, item, attempt.node[k]!, kind);
  }
  rewindArena(arena, before);
}

export function certify(arena: Arena, items: readonly Item[], attempt: Attempt, planScore: Scorer, kind: PlanKind): Decision[] {
  const decisions: Decision[] = [];
  playback(arena, items, attempt, kind, (position, item) => {
    const score = itemScorer(items, attempt, attempt.order[position]!, planScore);
    const winner = attempt.node[attempt.order[position]!]!;
    const seen = surveyNodes(arena, item, score, TOP_NODES);
    decisions.push({
      vmId: item.vm.id,
      nodeId: winner === -1 ? null : arena.nodes[winner]!.id,
      score: winner === -1 ? null : score(arena, winner, item.memory, item.cpus),
      refused: countRejections(item, seen),
      top: seen.top.map((one) => ({ nodeId: arena.nodes[one.node]!.id, score: one.score })),
    });
  });
  return decisions;
}

/** Number of refusals by reason code, in the order of the filter chain. Includes the fixed filters. */
function countRejections(item: Item, seen: Survey): Record<string, number> {
  const refused: Record<string, number> = {};
  for (const { code } of FILTERS) {
    const nodes = code in seen.refused ? seen.refused[code as keyof Survey["refused"]] : (item.class.refused.get(code) ?? 0);
    if (nodes > 0) refused[code] = nodes;
  }
  return refused;
}
