/** The feature levels that appliers and the model compare against. The mechanism is in src/state/feature-levels.ts. */

/** The oldest level that this version supports. It rejects data and nodes below it. */
export const MIN_LEVEL = 4;

/** Gates every change to what an applier accepts or writes since `MIN_LEVEL`, so that older logs replay to the same state. */
export const LEVEL_5 = 5;

export function clusterLevel(view: { readonly cluster: { readonly level: number } | null }): number {
  return view.cluster?.level ?? MIN_LEVEL;
}
