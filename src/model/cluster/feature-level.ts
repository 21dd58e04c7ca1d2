/** The mechanism behind feature levels is in src/state/feature-levels.ts. */

/** The oldest level that this version supports. It rejects data and nodes below it. Lower levels belong to builds that were never released. */
export const MIN_LEVEL = 7;
