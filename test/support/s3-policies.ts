/** The bucket policies that the guide publishes. */
import { readGuide } from "./guide.ts";

export interface Policy {
  Statement: { Action: string[]; Resource: string }[];
}

export function readPolicies(bucket: string): { plain: Policy; locked: Policy } {
  const guide = readGuide("backups").replaceAll("BUCKET", bucket);
  const [plain, locked] = Array.from(guide.matchAll(/```json\n(.*?)```/gs), ([, json]) => JSON.parse(json!) as Policy);
  return { plain: plain!, locked: locked! };
}
