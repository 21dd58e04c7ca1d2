/** A table of what would happen to each of a node's VMs. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { formatMib } from "../../../base/units.ts";
import { type VmRow, vmsByName } from "../../client/store.ts";
import { compareNames } from "../../format/text.ts";

const MAX_OUTCOMES = 16;

/** Sorted by name so that the two tables line up. A truncated list shows the problems first instead. */
export function VmOutcomes<T extends { vm: string }>({
  all,
  isBad,
  children,
}: {
  all: readonly T[];
  isBad: (one: T) => boolean;
  children: (one: T) => JSX.Element;
}): JSX.Element | null {
  const isOpen = useSignal(false);
  if (all.length === 0) return null;
  const rank = (one: T): number => Number(all.length > MAX_OUTCOMES && !isBad(one));
  const sorted = all.toSorted((a, b) => rank(a) - rank(b) || compareNames(a.vm, b.vm));
  return (
    <>
      <table>
        <tbody>
          {(isOpen.value ? sorted : sorted.slice(0, MAX_OUTCOMES)).map((one) => (
            <VmOutcome key={one.vm} name={one.vm}>
              {children(one)}
            </VmOutcome>
          ))}
        </tbody>
      </table>
      {all.length > MAX_OUTCOMES && !isOpen.value && (
        <div class="acts">
          <button type="button" onClick={() => (isOpen.value = true)}>
            Show all {all.length}
          </button>
        </div>
      )}
    </>
  );
}

function VmOutcome({ name, children }: { name: string; children: JSX.Element }): JSX.Element {
  const vm: VmRow | undefined = vmsByName.value.get(name);
  return (
    <tr>
      <td class="clip">
        <a href={`/vms/${encodeURIComponent(name)}`} title={name}>
          {name}
        </a>
      </td>
      <td>{children}</td>
      <td class="n soft lo">{formatMib(vm?.definition?.memoryMib ?? 0)}</td>
    </tr>
  );
}
