/** What a change costs the protection of VMs. Any method can cause that, so it travels beside the response (docs/reference/rest.md#lost-protection). */
import { formatList } from "../text/words.ts";

export interface ProtectionLoss {
  /** VM names. */
  vms: string[];
  aspect: "failover" | "replica" | "backups" | "deletion-protection" | "firewall" | "limits";
  /** Worded to follow "will" or "would": `lose deletion protection`. */
  action: string;
  /** It takes effect at the VMs' next restart. */
  pending: boolean;
}

export function formatProtectionLoss({ vms, action }: Pick<ProtectionLoss, "vms" | "action">, verb: "will" | "would" = "will"): string {
  return `${formatList(vms)} ${verb} ${action}`;
}

/** Lists each action once, with all of its VMs. */
export function mergeByAction<T extends { vms: string[]; action: string }>(items: readonly T[]): T[] {
  return [...Map.groupBy(items, ({ action }) => action).values()].map((same) => ({
    ...same[0]!,
    vms: [...new Set(same.flatMap(({ vms }) => vms))].toSorted(),
  }));
}
