/** Creates a VM on one screen. Beside the form stands what would happen, and the same as YAML, command and curl. */
import { useComputed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import type { ListImagesResponse__Output } from "../../../gen/roost/v1/image.ts";
import type { CreateVmResponse__Output, VmDefinition__Output } from "../../../gen/roost/v1/vm.ts";
import { ApiError, send } from "../../client/api.ts";
import type * as Writer from "../../format/definition.ts";
import { toDefinition, type Draft, fieldErrors } from "../../view-models/new-vm.ts";
import { Action, Code, Skeleton, activeTab, ErrorMessage, StatusBadge, Tabs } from "../../components/basics.tsx";
import { NewVmFields } from "../../components/vm/create-fields.tsx";
import { navigate, query } from "../../router.ts";
import { formatCurl, withInput } from "../../format/shell-commands.ts";
import { caller, hasRole, useQuery, vms } from "../../client/store.ts";

/** The plan follows the form after this pause. */
const PLACEHOLDER_NAME = "unnamed-dry-run";
const DEBOUNCE_MS = 250;
/** The last key that was used stands in the form again. It is public. */
const SSH_KEY_STORAGE = "ssh-key";

const TABS = { yaml: "YAML", command: "Command", curl: "curl" };

/** What the API says to the form: what would become of it or has, or the faults. */
interface CreateResult {
  plan: CreateVmResponse__Output | null;
  refusal: ApiError | null;
}

export function CreateVm(): JSX.Element {
  const images = useQuery<ListImagesResponse__Output>("/images", ["volume"]).value.value?.images;
  const isKnown = images !== undefined;
  const draft = useSignal<Draft>({
    name: query.value.get("name") ?? "",
    image: "",
    pool: "",
    cds: [],
    isWindows: false,
    firmware: "bios",
    tpm: false,
    cpus: 2,
    memoryGib: 2,
    diskGib: 20,
    network: "default",
    vdc: selectableVdcs()[0] ?? "default",
    sshKey: localStorage.getItem(SSH_KEY_STORAGE) ?? "",
    recovers: true,
  });
  const answer = useSignal<CreateResult>({ plan: null, refusal: null });
  const failed = useSignal<ApiError | null>(null);
  const errors = useComputed(() => fieldErrors(answer.value.refusal));
  const say = (part: Partial<Draft>): void => void (draft.value = { ...draft.value, ...part });

  useEffect(() => {
    const preselected = images?.find(({ name }) => name === query.value.get("image"));
    if (isKnown) say({ image: (preselected ?? images[0])?.name ?? "" });
  }, [isKnown]);
  useEffect(() => {
    if (!isKnown) return;
    let isOld = false;
    const isNamed = draft.value.name !== "";
    // The HA checkbox needs a verdict before the VM has a name.
    const plan = async (): Promise<void> => {
      const next = await create(isNamed ? draft.value : { ...draft.value, name: PLACEHOLDER_NAME }, true);
      if (!isOld) answer.value = isNamed ? next : { plan: next.plan, refusal: null };
    };
    const timer = setTimeout(() => void plan(), DEBOUNCE_MS);
    return () => {
      isOld = true;
      clearTimeout(timer);
    };
  }, [draft.value, isKnown]);

  const submit = async (): Promise<void> => {
    const { plan, refusal } = await create(draft.value, false);
    if (plan !== null) {
      localStorage.setItem(SSH_KEY_STORAGE, draft.value.sshKey);
      // Its page opens before the event has told of it. If that was faster, it knows better.
      vms.value = new Map([...plan.vms.map((vm) => [vm.id, vm] as const), ...vms.value]);
      return navigate(`/vms/${encodeURIComponent(draft.value.name)}`);
    }
    failed.value = refusal?.fields.length === 0 ? refusal : null;
    answer.value = { plan: null, refusal };
  };
  const { name } = draft.value;
  const planned = name === "" ? null : (answer.value.plan?.vms[0]?.definition ?? null);
  const blocked =
    name === ""
      ? "it needs a name"
      : !isKnown
        ? "the images are not known yet"
        : errors.value.size > 0
          ? "something in the form is wrong"
          : null;
  return (
    <>
      <h1>Create a VM</h1>
      <div class="two">
        <form
          noValidate
          class="stack gap"
          onSubmit={(event) => {
            event.preventDefault();
            if (blocked === null) void submit();
          }}
        >
          <NewVmFields
            draft={draft.value}
            onChange={say}
            images={images?.map((image) => ({ name: image.name, size: image.sizeBytes })) ?? []}
            plannedPool={planned?.disks[0]?.pool ?? ""}
            haVerdict={answer.value.plan?.vms[0]?.ha ?? null}
            errors={errors.value}
          />
          <ErrorMessage what={`${name} was not created.`} error={failed.value} />
          <div class="acts">
            <Action kind="main" vdc={draft.value.vdc} blocked={blocked} onClick={() => void submit()}>
              Create {name || "it"}
            </Action>
            <a href="/vms">Not now</a>
            <input type="submit" hidden />
          </div>
        </form>
        <section class="stack gap">
          <Outcome name={name} answer={answer.value} />
          <EquivalentTabs draft={draft.value} planned={planned} />
        </section>
      </div>
    </>
  );
}

/** Whoever has no role in the whole cluster chooses among his own vdcs. */
function selectableVdcs(): string[] {
  return hasRole("operator", null) ? ["default"] : Object.keys(caller.value?.grants?.vdcs ?? {}).filter((vdc) => hasRole("operator", vdc));
}

async function create(draft: Draft, plan: boolean): Promise<CreateResult> {
  try {
    return {
      plan: await send<CreateVmResponse__Output>("POST", "/vms", { definitions: [toDefinition(draft)], dryRun: plan }),
      refusal: null,
    };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    return { plan: null, refusal: error };
  }
}

function Outcome({ name, answer }: { name: string; answer: CreateResult }): JSX.Element {
  const plan = name === "" ? null : answer.plan;
  const vm = plan?.vms[0];
  const notes = [...(vm?.warnings ?? []), ...(plan?.warnings ?? []), ...(plan?.skippedChecks ?? [])];
  return (
    <div class="stack" aria-live="polite">
      <h2>What would happen</h2>
      {name === "" && <p class="soft">Give it a name, and its place is planned here.</p>}
      {name !== "" && answer.refusal !== null && (
        <StatusBadge shape="bad">{answer.refusal.fields.length > 0 ? "Nothing yet: see the form." : answer.refusal.message}</StatusBadge>
      )}
      {name !== "" && answer.refusal === null && vm === undefined && <Skeleton lines={1} />}
      {vm !== undefined && vm.node !== "" && <StatusBadge shape="go">Runs on {vm.node}</StatusBadge>}
      {vm !== undefined && vm.node === "" && (
        <StatusBadge shape="wait">Waits: {vm.pendingReasons.map(({ detail }) => detail).join("; ") || "no node takes it now"}</StatusBadge>
      )}
      {notes.map((text) => (
        <p key={text} class="soft">
          {text}
        </p>
      ))}
    </div>
  );
}

/**
 * The YAML is the plan's definition, so it has all that the API adds, as `roost vm export` prints it later. The command and the call say only what the
 * form says. So they can be used again for another VM, which gets its own addresses.
 */
function EquivalentTabs({ draft, planned }: { draft: Draft; planned: VmDefinition__Output | null }): JSX.Element {
  const writer = useSignal<typeof Writer | null>(null);
  useEffect(() => void import("../../format/definition.ts").then((loaded) => (writer.value = loaded)), []);
  const tab = activeTab(TABS);
  const textBy = ({ definitionYaml, EXPORT_NOTE }: typeof Writer): string => {
    if (tab === "curl") return formatCurl("POST", "/vms", { definitions: [toDefinition(draft)] });
    if (tab === "command") return withInput("roost vm create --file -", definitionYaml(toDefinition(draft)));
    return planned === null ? definitionYaml(toDefinition(draft)) : EXPORT_NOTE + definitionYaml(planned);
  };
  return (
    <div class="stack">
      <Tabs label="The same as text" tabs={TABS} />
      {writer.value === null ? <Skeleton /> : <Code text={textBy(writer.value)} />}
      <p class="soft">
        {tab === "yaml" && planned !== null
          ? `This is what roost vm export ${planned.name} will print. If another VM takes the address first, this one gets the next.`
          : "It says the same as the form, and follows it."}
      </p>
    </div>
  );
}
