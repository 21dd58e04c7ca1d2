/** The bar at the bottom: how many VMs are chosen, what can be done with them, and what came of it for each. */
import { type Signal, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { ApiError } from "../../client/api.ts";
import { type VmRow, getVdcName, vms } from "../../client/store.ts";
import { pluralize, formatNames } from "../../format/text.ts";
import { runVmAction, disabledReason, VM_ACTIONS, type VmActionSpec } from "../../view-models/vm-state.ts";
import { Action } from "../basics.tsx";

/** Calls at the same time. */
const CONCURRENCY = 8;
const BULK_ACTIONS = [VM_ACTIONS.start, VM_ACTIONS.stop, VM_ACTIONS.restart] as const;

interface Result {
  verb: VmActionSpec;
  done: string[];
  refused: { vm: VmRow; why: string }[];
}

export function BulkActions({ chosen }: { chosen: Signal<ReadonlySet<string>> }): JSX.Element | null {
  const result = useSignal<Result | null>(null);
  const busy = useSignal(false);
  const all = [...chosen.value].flatMap((id) => vms.value.get(id) ?? []);
  const run = async (verb: VmActionSpec, targets: readonly VmRow[]): Promise<void> => {
    busy.value = true;
    result.value = await actOnAll(verb, targets);
    busy.value = false;
    chosen.value = new Set();
  };
  if (result.value !== null && all.length === 0) return <Outcome result={result.value} again={run} close={() => (result.value = null)} />;
  if (all.length === 0) return null;
  return (
    <div class="float" role="region" aria-label="With the chosen VMs">
      <b>{all.length} chosen</b>
      {BULK_ACTIONS.map((verb) => {
        const able = all.filter((vm) => disabledReason(vm, verb) === null);
        const reason = busy.value ? "something else is under way" : able.length === 0 ? "none of them can do this now" : null;
        return (
          <Action key={verb.name} vdc={commonVdc(all)} blocked={reason} onClick={() => void run(verb, able)}>
            {verb.name}
            {able.length < all.length && able.length > 0 ? ` ${able.length}` : ""}
          </Action>
        );
      })}
      <button type="button" class="plain" onClick={() => (chosen.value = new Set())}>
        Clear
      </button>
    </div>
  );
}

/** The vdc that all of them are in; null: there are several. */
function commonVdc(vms: readonly VmRow[]): string | null {
  const [vdc = null, ...others] = new Set(vms.map(getVdcName));
  return others.length === 0 ? vdc : null;
}

function Outcome({
  result,
  again,
  close,
}: {
  result: Result;
  again: (verb: VmActionSpec, vms: VmRow[]) => Promise<void>;
  close: () => void;
}): JSX.Element {
  const { verb, done, refused } = result;
  const verbForm = done.length === 1 ? "is" : "are";
  return (
    <div class="float" role="status">
      <span>
        {done.length > 0 && `${done.length > 3 ? pluralize(done.length, "VM") : formatNames(done)} ${verbForm} ${verb.done}. `}
        {refused.slice(0, 3).map(({ vm, why }) => `${vm.name} is not: ${why}. `)}
        {refused.length > 3 && `${refused.length - 3} more are not. `}
      </span>
      {refused.length > 0 && (
        <Action
          vdc={commonVdc(refused.map(({ vm }) => vm))}
          onClick={() =>
            void again(
              verb,
              refused.map(({ vm }) => vm),
            )
          }
        >
          Try {refused.length === 1 ? refused[0]?.vm.name : `these ${refused.length}`} again
        </Action>
      )}
      <button type="button" class="plain" onClick={close}>
        Close
      </button>
    </div>
  );
}

async function actOnAll(verb: VmActionSpec, targets: readonly VmRow[]): Promise<Result> {
  const result: Result = { verb, done: [], refused: [] };
  const queue = [...targets];
  const lane = async (): Promise<void> => {
    for (let vm = queue.shift(); vm !== undefined; vm = queue.shift()) {
      try {
        await runVmAction(vm, verb);
        result.done.push(vm.name);
      } catch (error) {
        if (!(error instanceof ApiError)) throw error;
        result.refused.push({ vm, why: error.message });
      }
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, lane));
  return result;
}
