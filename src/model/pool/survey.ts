/** What a node reports about its pools after a recovery (../volume/newer-data.ts). */
import { type Infer, list, object, text, wholeNumber } from "../../base/schema.ts";

export const MAX_NEWER_FILES = 1_000;

/** What a node has found in a pool that the state does not know. */
export type PoolSurvey = Infer<typeof poolSurveySchema>;
export const poolSurveySchema = object({
  poolId: text,
  unknownCount: wholeNumber,
  /** In a local pool: those of the files that may continue a VM's disk. */
  newerFiles: list(text),
});
