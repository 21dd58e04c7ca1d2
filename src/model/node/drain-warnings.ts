/** The warnings of a drain's dry run, for the CLI and the web UI. Pure. */
import { formatList } from "../../base/text/format-list.ts";

const MAX_LISTED_VMS = 6;

/** One sentence for each group of VMs with the same warning. */
export function listDrainWarnings(steps: readonly { vm: string; warning: string }[]): string[] {
  const groups = Map.groupBy(
    steps.filter(({ warning }) => warning !== ""),
    ({ warning }) => warning,
  );
  return [...groups].map(
    ([warning, group]) =>
      `${formatList(
        group.map(({ vm }) => vm),
        MAX_LISTED_VMS,
      )} would ${warning}`,
  );
}
