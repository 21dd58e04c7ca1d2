/** Names the VMs that are created from one definition, for `roost vm create --count` and the web UI. Pure. */
import { invalid } from "../../base/errors.ts";
import { parseIntOption } from "../../base/text/option-values.ts";
import { VM_LIMITS } from "./vm.ts";

/**
 * Returns NAME-1, NAME-2 and so on, or just the name if there is no count.
 * @param unique the values that two VMs cannot share, by their flags
 * @throws RoostError `invalid`
 */
export function listNumberedNames(name: string, countText: string | undefined, unique: Record<string, string | undefined>): string[] {
  if (countText === undefined) return [name];
  const count = parseIntOption("count", countText, 1, VM_LIMITS.batch);
  for (const [flag, value] of Object.entries(unique))
    if (value !== undefined && count > 1) throw invalid(flag, "cannot be combined with `--count`");
  return Array.from({ length: count }, (_, i) => `${name}-${i + 1}`);
}
