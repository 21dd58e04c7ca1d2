/** What a node reports about its pools after a recovery (../volume/newer-data.ts). */
import { flag, type Infer, list, object, optional, text, wholeNumber } from "../../base/schema.ts";

export const MAX_NEWER_FILES = 1_000;

/** What a node has found in a pool that the state does not know. */
export type PoolSurvey = Infer<typeof poolSurveySchema>;
const poolSurveySchema = object({
  poolId: text,
  unknownCount: wholeNumber,
  /** In a pool that not all nodes can search: those of the files that may continue a VM's disk. */
  newerFiles: list(text),
});

export type NodeSurvey = Infer<typeof nodeSurveySchema>;
export const nodeSurveyFields = {
  generation: wholeNumber,
  pools: list(poolSurveySchema),
  /** The pools that it could not list, and that not all nodes can search. While `isAwaited`, no VM starts. */
  failed: optional(object({ poolIds: list(text), isAwaited: flag })),
};
const nodeSurveySchema = object(nodeSurveyFields);
