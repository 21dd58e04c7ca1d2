/** Amounts of money. The cluster has one currency. Pure. */

/** Millionths of the currency's unit, as a whole number, so that sums are exact and equal on every replica. */
export type Micros = number;
