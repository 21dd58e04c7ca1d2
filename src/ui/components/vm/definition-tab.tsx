/** A VM's definition as editable YAML, with a dry run of each edit. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { runInBackground } from "../../../base/failures.ts";
import type { GetVmResponse__Output, SetVmResponse__Output } from "../../../gen/roost/v1/vm.ts";
import { ApiError, send, toApiError } from "../../client/api.ts";
import { type Vm, getVdcName, hasRole, useQuery } from "../../client/store.ts";
import { Action, Code, Skeleton, ErrorMessage, Prose, StatusBadge } from "../basics.tsx";
import { formatEstimate } from "../../../model/pricing/format.ts";
import { useSubmit } from "../form/use-submit.tsx";
import { useDryRun } from "../form/use-dry-run.ts";

export function DefinitionTab({ vm }: { vm: Vm }): JSX.Element {
  // The list of VMs has only the id of large user data.
  const isPartial = [vm.definition, vm.nextDefinition].some((definition) => definition?.context?.userDataId);
  const complete = useQuery<GetVmResponse__Output>(isPartial ? `/vms/${vm.id}` : "", [(event) => event.subjectId === vm.id]).value.value
    ?.vm;
  if (!isPartial) return <Definition vm={vm} />;
  return complete ? <Definition vm={complete} /> : <Skeleton />;
}

function Definition({ vm }: { vm: Vm }): JSX.Element {
  const yaml = useSignal<string | null>(null);
  const isOpen = useSignal(false);
  useEffect(() => {
    runInBackground(
      "formatting a definition",
      import("../../format/definition.ts").then(
        ({ exportDefinition, desiredDefinition, toYaml }) => (yaml.value = toYaml(exportDefinition(desiredDefinition(vm)))),
      ),
    );
  }, [vm.revision]);
  if (yaml.value === null) return <Skeleton />;
  if (isOpen.value) return <Editor vm={vm} before={yaml.value} close={() => (isOpen.value = false)} />;
  return (
    <div class="stack">
      <Code text={yaml.value} />
      <div class="acts">
        <Action vdc={getVdcName(vm)} onClick={() => (isOpen.value = true)}>
          Edit definition
        </Action>
        {hasRole("operator", getVdcName(vm)) && vm.instance === null && (
          <a
            class="btn"
            href={`/v1/vms/${vm.id}/ova`}
            download={`${vm.name}.ova`}
            title="The download starts when the disks have been converted"
          >
            Export as OVA
          </a>
        )}
      </div>
    </div>
  );
}

interface DryRunState {
  plan: SetVmResponse__Output | null;
  /** `memory: 1GiB → 2GiB, after a restart`, one for each value that differs. */
  changes: string[];
  refusal: ApiError | null;
}

const EMPTY_STATE: DryRunState = { plan: null, changes: [], refusal: null };

function Editor({ vm, before, close }: { vm: Vm; before: string; close: () => void }): JSX.Element {
  const text = useSignal(before);
  const answer = useSignal<DryRunState>(EMPTY_STATE);
  // The revision when editing began, so that the API rejects the save after a concurrent change.
  const revision = useSignal(vm.revision);
  const change = async (plan: boolean): Promise<DryRunState> => {
    const { describeChanges, parseDefinitionYaml } = await import("../../format/definition.ts");
    const { input, violations } = parseDefinitionYaml(text.value);
    if (violations.length > 0) return { ...EMPTY_STATE, refusal: new ApiError(400, "The YAML is invalid.", { violations }) };
    try {
      const body = { definition: input, revision: revision.value, dryRun: plan };
      const answer = await send<SetVmResponse__Output>("PUT", `/vms/${vm.id}`, body);
      return { plan: answer, changes: answer.vm === null ? [] : describeChanges(vm, answer.vm), refusal: null };
    } catch (error) {
      return { ...EMPTY_STATE, refusal: toApiError(error) };
    }
  };
  const previewedText = useSignal(before);
  const showPreview = (next: DryRunState): void => {
    answer.value = next;
    previewedText.value = text.value;
  };
  const withoutDryRuns = useDryRun(text.value === before ? null : () => change(true), showPreview, [text.value]);
  const { run, isBusy, bindForm } = useSubmit();
  const save = async (): Promise<unknown> => {
    const saved = await withoutDryRuns(change(false));
    if (saved.refusal === null) return saved.plan;
    answer.value = saved;
    throw saved.refusal;
  };
  const apply = async (): Promise<void> => {
    if (await run({ failed: `Could not save the definition of ${vm.name}.`, done: `Saved the definition of ${vm.name}.` }, save)) close();
  };
  const { refusal } = answer.value;
  const obstacles: [is: boolean, why: string][] = [
    [isBusy, "the request is in progress"],
    [text.value === before, "nothing has changed yet"],
    // Only the dry run says that an edit removes a disk.
    [text.value !== previewedText.value, "the dry run has not finished yet"],
    [refusal !== null && !refusal.isTransient, "the definition has errors"],
  ];
  const blocked = obstacles.find(([is]) => is)?.[1] ?? null;
  return (
    <form class="stack" {...bindForm(blocked, apply)}>
      <textarea
        class="code"
        aria-label={`Definition of ${vm.name}`}
        spellcheck={false}
        rows={Math.min(before.split("\n").length + 2, 100)}
        value={text.value}
        onInput={(event) => (text.value = event.currentTarget.value)}
      />
      <div class="dry-run" role="status">
        <b>Dry run</b>
        {text.value === before ? <p class="soft">Edit the definition to preview the result.</p> : <Outcome answer={answer.value} />}
      </div>
      <div class="acts">
        <Action kind="main" vdc={getVdcName(vm)} blocked={blocked} onClick={() => void apply()}>
          Save changes
        </Action>
        <button type="button" onClick={close}>
          Cancel
        </button>
      </div>
    </form>
  );
}

function Outcome({ answer: { plan, changes, refusal } }: { answer: DryRunState }): JSX.Element {
  if (refusal !== null)
    return refusal.fields.length === 0 ? (
      <ErrorMessage what="This change is not possible." error={refusal} />
    ) : (
      <ul>
        {refusal.fields.map(({ field, message }) => (
          <li key={`${field} ${message}`}>
            <StatusBadge shape="bad">{field.replace(/^definition\.?/, "")}</StatusBadge>: {message}
          </li>
        ))}
      </ul>
    );
  if (plan === null) return <Skeleton lines={1} />;
  return (
    <>
      {changes.length === 0 && <p>Nothing would change.</p>}
      <ul>
        {changes.map((text) => (
          <li key={text}>{text}</li>
        ))}
      </ul>
      {plan.cost && <p>{formatEstimate(plan.cost)}.</p>}
      {plan.warnings.map((warning) => (
        <p key={warning} class="soft">
          <Prose text={warning} />
        </p>
      ))}
    </>
  );
}
