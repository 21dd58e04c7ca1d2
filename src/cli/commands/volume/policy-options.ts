/** The flags that choose a new volume's storage policy. */
import { type OptionValues, parseIntOption } from "../../../base/text/option-values.ts";
import type { StoragePolicy } from "../../../gen/roost/v1/vm.ts";

export const POLICY_OPTIONS = [
  ["--replicas <n>", "In the cluster storage, the number of copies (default: 3)"],
  ["--thick", "In the cluster storage, allocate all space up front"],
  ["--zones <zone,...>", "In the cluster storage, the zones to spread the copies over"],
] as const;

export type PolicyOptions = OptionValues<typeof POLICY_OPTIONS>;

/** Returns nothing if none of the flags is set. */
export function readPolicyOptions({ replicas, thick, zones }: PolicyOptions): { policy?: StoragePolicy } {
  const policy = {
    ...(replicas !== undefined && { replicas: parseIntOption("--replicas", replicas, 2, 5) }),
    ...(thick === true && { thick }),
    ...(zones !== undefined && { zones: zones.split(",") }),
  };
  return Object.keys(policy).length === 0 ? {} : { policy };
}
