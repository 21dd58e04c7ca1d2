/** How many volumes a node has found in the cluster storage that a recovered state does not know. */
import { type InferObject, wholeNumber } from "../../base/schema.ts";

export const nodeSurveyFields = { generation: wholeNumber, unknownCount: wholeNumber };
export type NodeSurvey = InferObject<typeof nodeSurveyFields>;
