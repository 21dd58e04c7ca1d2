/** The bar below the VM list that acts on the selected VMs, and reports the result. */
import { type Signal, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { formatCount } from "../../../base/text/words.ts";
import type { VmAction } from "../../../model/vm/lifecycle.ts";
import { type BatchResult, sendBatch, type VmRequest } from "../../client/batch.ts";
import { type VmRow, getVdcName, vms } from "../../client/store.ts";
import { formatNames } from "../../format/text.ts";
import { disabledReason } from "../../view-models/vm-state.ts";
import type { BulkVerb } from "../../forms/bulk.ts";
import { Action, ErrorMessage } from "../basics.tsx";
import { showForm } from "../form/button.tsx";
import { focusRefusal } from "../form/validity.ts";
import { type Refusal, useLateRefusals } from "../late-refusals.ts";
import { Menu } from "../menu.tsx";

interface BulkAction {
  /** Precedes the VMs in titles and messages. */
  name: BulkVerb;
  /** The button's text, if it is not the name. */
  label?: string;
  /** What the VM's state must allow. */
  action?: VmAction;
  /** A further condition. */
  appliesTo?: (vm: VmRow) => boolean;
  progress: string;
  /** Follows the VMs that were accepted, but got no task. */
  withoutTask?: string;
  /** Whoever may use a VM may do this. */
  isPower?: true;
}

const BULK_ACTIONS: readonly BulkAction[] = [
  { name: "Start", action: "start", progress: "Starting", isPower: true },
  { name: "Stop", action: "shutdown", progress: "Stopping", isPower: true },
  { name: "Restart", action: "restart", progress: "Restarting", isPower: true },
  // Exactly the VMs that can be paused can be suspended. Start resumes them.
  { name: "Suspend", action: "pause", progress: "Suspending" },
  { name: "Migrate", progress: "Migrating", withoutTask: "did not need to migrate" },
  { name: "Snapshot", progress: "Creating snapshots of" },
  { name: "Back up", progress: "Backing up" },
  { name: "Label", progress: "Labeled" },
  { name: "Delete", action: "delete", progress: "Deleting" },
];

const MENU_ACTIONS: readonly BulkAction[] = [
  { name: "Pause", action: "pause", progress: "Pausing", isPower: true },
  { name: "Resume", action: "unpause", progress: "Resuming", isPower: true },
  { name: "Move disks of", label: "Move disks", progress: "Moving the disks of", withoutTask: "had no disk to move" },
  {
    name: "Enroll certificates in",
    label: "Enroll certificates",
    appliesTo: ({ state, definition }) => definition?.firmware === "uefi-secure" && ["stopped", "failed"].includes(state),
    progress: "Enrolling certificates in",
  },
];

interface Batch {
  action: BulkAction;
  targets: readonly VmRow[];
  request: VmRequest;
}

type Result = Batch & BatchResult;

/** It acts only on the rows that the filter shows. */
export function BulkActions({ selected, shown }: { selected: Signal<ReadonlySet<string>>; shown: readonly VmRow[] }): JSX.Element | null {
  const result = useSignal<Result | null>(null);
  const busy = useSignal(false);
  const all = shown.filter(({ id }) => selected.value.has(id));
  const hidden = [...selected.value].filter((id) => vms.value.has(id)).length - all.length;
  const reportIfGone = useLateRefusals();
  const run = async (batch: Batch): Promise<void> => {
    busy.value = true;
    result.value = { ...batch, ...(await sendBatch(batch.targets, batch.request)) };
    for (const refusal of listRefusals(result.value)) reportIfGone(refusal);
    busy.value = false;
    selected.value = new Set();
  };
  const begin = (action: BulkAction, targets: readonly VmRow[]): Promise<void> =>
    showForm((forms) => forms.bulkForm(action.name, targets, (request) => void run({ action, targets, request })));
  if (result.value !== null && all.length === 0) return <Outcome result={result.value} retry={run} close={() => (result.value = null)} />;
  if (all.length === 0) return null;
  const renderButton = (action: BulkAction): JSX.Element => {
    const targets = all.filter((vm) => disabledReason(vm, action) === null && action.appliesTo?.(vm) !== false);
    const blocked = busy.value
      ? "another action is in progress"
      : targets.length === 0
        ? "this action does not apply to any of the selected VMs"
        : null;
    return (
      <Action
        key={action.name}
        vdc={findCommonVdc(all)}
        uses={action.isPower && all}
        blocked={blocked}
        onClick={() => void begin(action, targets)}
      >
        {action.label ?? action.name}
        {targets.length < all.length && targets.length > 0 ? ` ${targets.length}` : ""}
      </Action>
    );
  };
  return (
    <div class="float" role="region" aria-label="Actions for the selected VMs">
      <b>{all.length} selected</b>
      {hidden > 0 && <span class="soft">{hidden} more hidden by the filter, and left out</span>}
      {BULK_ACTIONS.map(renderButton)}
      <Menu label="More">{MENU_ACTIONS.map(renderButton)}</Menu>
      <button type="button" class="plain" onClick={() => (selected.value = new Set())}>
        Clear
      </button>
    </div>
  );
}

/** Returns null if the VMs are in different vdcs. */
function findCommonVdc(vms: readonly VmRow[]): string | null {
  const [vdc = null, ...others] = new Set(vms.map(getVdcName));
  return others.length === 0 ? vdc : null;
}

function nameVms(entries: readonly { vm: VmRow }[]): string {
  return entries.length > 3 ? formatCount(entries.length, "VM") : formatNames(entries.map(({ vm }) => vm.name));
}

/** VMs that are refused for the same reason share a message. */
function listRefusals({ action, failed }: Result): Refusal[] {
  return [...Map.groupBy(failed, ({ error }) => error.message).values()].map((same) => ({
    what: `Could not ${action.name.toLowerCase()} ${nameVms(same)}.`,
    error: same[0]!.error,
  }));
}

function Outcome({ result, retry, close }: { result: Result; retry: (batch: Batch) => Promise<void>; close: () => void }): JSX.Element {
  const { action, failed } = result;
  const { changed = [], unchanged = [] } = Object.groupBy(result.accepted, ({ result: { task } }) =>
    task === "" && action.withoutTask !== undefined ? "unchanged" : "changed",
  );
  const targets = failed.map(({ vm }) => vm);
  const refusals = useRef<HTMLDivElement>(null);
  useEffect(() => focusRefusal(refusals.current), [result]);
  return (
    <div class="float" role="status">
      <span>
        {changed.length > 0 && `${action.progress} ${nameVms(changed)}. `}
        {unchanged.length > 0 && `${nameVms(unchanged)} ${action.withoutTask}. `}
      </span>
      <div ref={refusals} class="refusals" tabIndex={0} hidden={failed.length === 0}>
        {listRefusals(result).map((refusal) => (
          <ErrorMessage key={refusal.error.message} {...refusal} />
        ))}
      </div>
      {failed.length > 0 && (
        <Action vdc={findCommonVdc(targets)} uses={action.isPower && targets} onClick={() => void retry({ ...result, targets })}>
          Retry {targets.length === 1 ? targets[0]?.name : formatCount(targets.length, "VM")}
        </Action>
      )}
      <button type="button" class="plain" onClick={close}>
        Close
      </button>
    </div>
  );
}
