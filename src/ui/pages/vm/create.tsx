/** The Create VM form, with a live dry run and the equivalent YAML, command and API call. */
import { useComputed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useLayoutEffect } from "preact/hooks";
import { ignoring } from "../../../base/failures.ts";
import type { ListImagesResponse__Output } from "../../../gen/roost/v1/image.ts";
import type { CreateVmResponse__Output, VmDefinition__Output } from "../../../gen/roost/v1/vm.ts";
import { type ApiError, send, toApiError } from "../../client/api.ts";
import type * as Writer from "../../format/definition.ts";
import {
  describeNames,
  toDefinitions,
  toRequest,
  type Draft,
  fieldErrors,
  isInstaller,
  templateDefaults,
} from "../../view-models/new-vm.ts";
import { Action, Code, Skeleton, activeTab, ErrorMessage, FlagLabels, Prose, Tabs } from "../../components/basics.tsx";
import { useDryRun } from "../../components/form/use-dry-run.ts";
import { useSubmit } from "../../components/form/use-submit.tsx";
import { NEW_VM_LABELS, NewVmFields } from "../../components/vm/create-fields.tsx";
import { objectPath, query } from "../../router.ts";
import { formatReasons } from "../../view-models/vm-state.ts";
import { formatCommand, formatCurl, withInput } from "../../format/shell-commands.ts";
import { findOperatedVdc, hasRole, useQuery, type Vm, vms } from "../../client/store.ts";
import type { ListTemplatesResponse__Output } from "../../../gen/roost/v1/snapshot.ts";
import { formatCount } from "../../../base/text/words.ts";
import { formatNames } from "../../format/text.ts";
import { canUseImage } from "../../../model/image/tenancy.ts";
import { formatEstimate } from "../../../model/pricing/format.ts";

const PLACEHOLDER_NAME = "unnamed-dry-run";
/** Remembers the last SSH keys for the next VM. They are public keys, so local storage is safe. */
const SSH_KEY_STORAGE = "ssh-key";

const TABS = { yaml: "YAML", command: "Command", curl: "curl" };

/** The response to a create or its dry run, or the error. */
interface CreateResult {
  plan: CreateVmResponse__Output | null;
  refusal: ApiError | null;
}

export function CreateVm(): JSX.Element {
  const images = useQuery<ListImagesResponse__Output>("/images", ["volume"]).value.value?.images;
  const listed = useQuery<ListTemplatesResponse__Output>("/templates", ["template"]).value;
  const templates = listed.value?.templates.filter(({ state, vdc }) => state === "ready" && hasRole("operator", vdc)) ?? [];
  const isKnown = images !== undefined && (listed.value ?? listed.error) !== null;
  const draft = useSignal<Draft>({
    name: query.value.get("name") ?? "",
    count: "",
    template: "",
    inherited: null,
    image: "",
    pool: "",
    cds: [],
    isWindows: false,
    hypervisor: "",
    firmware: "bios",
    tpm: false,
    cpus: 2,
    cpuModel: "",
    memoryGib: 2,
    diskGib: 20,
    network: "default",
    vdc: findOperatedVdc() ?? "default",
    ip: "",
    vlan: "",
    trunks: "",
    node: "",
    cloud: "",
    target: "",
    labels: "",
    maxLoss: "",
    user: "",
    password: "",
    sshKeys: localStorage.getItem(SSH_KEY_STORAGE) ?? "",
    userData: "",
    ha: null,
    backup: "",
    quiesceTimeout: "",
  });
  const answer = useSignal<CreateResult>({ plan: null, refusal: null });
  const errors = useComputed(() => fieldErrors(answer.value.refusal));
  const usableImages = images?.filter((image) => canUseImage(image, draft.value.vdc)) ?? [];
  const update = (part: Partial<Draft>): void => void (draft.value = { ...draft.value, ...part });

  useLayoutEffect(() => {
    const preselected = images?.find(({ name }) => name === query.value.get("image"));
    const template = templates.find(({ name }) => name === query.value.get("template"));
    const image = preselected ?? usableImages.find((one) => !isInstaller(one));
    const vdc = image === undefined || canUseImage(image, draft.value.vdc) ? draft.value.vdc : image.vdc;
    const source = image !== undefined && isInstaller(image) ? { cds: [image.name] } : { image: image?.name ?? "" };
    if (isKnown) update(template === undefined ? { ...source, vdc } : templateDefaults(template));
  }, [isKnown]);
  // The HA checkbox needs a verdict before the VM has a name.
  const withoutDryRuns = useDryRun(
    isKnown ? () => create({ ...draft.value, name: draft.value.name || PLACEHOLDER_NAME }, true) : null,
    (next) => (answer.value = draft.value.name === "" ? { ...next, refusal: null } : next),
    [draft.value, isKnown],
  );

  const { run, isBusy, error, bindForm, redirect } = useSubmit();
  const createVms = async (): Promise<CreateVmResponse__Output> => {
    const { plan, refusal } = await withoutDryRuns(create(draft.value, false));
    if (plan === null) {
      answer.value = { plan, refusal };
      throw refusal;
    }
    localStorage.setItem(SSH_KEY_STORAGE, draft.value.sshKeys);
    // The VM's page may open before its event arrives. If the event came first, its row is newer and wins.
    vms.value = new Map([...plan.vms.map((vm) => [vm.id, vm] as const), ...vms.value]);
    const list = `/vms?q=${encodeURIComponent(draft.value.name)}-`;
    redirect(plan.vms.length === 1 ? objectPath({ kind: "vm", name: plan.vms[0]!.name }) : list);
    return plan;
  };
  const name = draft.value.name && describeNames(draft.value);
  const planned = name === "" ? null : (answer.value.plan?.vms[0]?.definition ?? null);
  const submit = (): Promise<boolean> => run({ failed: `Could not create ${name}.`, done: `Created ${name}.` }, createVms);
  const obstacles: [is: boolean, why: string][] = [
    [isBusy, "the request is in progress"],
    [name === "", "enter a name"],
    [!isKnown, "the images are still loading"],
    [errors.value.size > 0, "the form has errors"],
  ];
  const blocked = obstacles.find(([is]) => is)?.[1] ?? null;
  // Beside the button, which is always in view.
  const refusal = errors.value.size === 0 ? answer.value.refusal : null;
  return (
    <FlagLabels.Provider value={NEW_VM_LABELS}>
      <h1>Create VM</h1>
      <div class="two">
        <form noValidate class="stack gap" {...bindForm(blocked, submit)}>
          <NewVmFields
            draft={draft.value}
            onChange={update}
            images={usableImages}
            templates={templates}
            plannedPool={planned?.disks[0]?.pool ?? ""}
            haVerdict={answer.value.plan?.vms[0]?.ha ?? null}
            errors={errors.value}
          />
          {refusal === null && <DryRun name={name} result={answer.value} />}
          <div class="acts pinned">
            <ErrorMessage what={`${refusal === error ? "Could not" : "Cannot"} create ${name}.`} error={refusal} />
            <Action kind="main" vdc={draft.value.vdc} blocked={blocked} onClick={() => void submit()}>
              Create {name || "VM"}
            </Action>
            <a href="/vms">Cancel</a>
            <input type="submit" hidden />
          </div>
        </form>
        <EquivalentTabs draft={draft.value} planned={planned} />
      </div>
    </FlagLabels.Provider>
  );
}

async function create(draft: Draft, plan: boolean): Promise<CreateResult> {
  try {
    return {
      plan: await send<CreateVmResponse__Output>("POST", "/vms", { ...toRequest(draft), dryRun: plan }),
      refusal: null,
    };
  } catch (error) {
    return { plan: null, refusal: toApiError(error) };
  }
}

function DryRun({ name, result }: { name: string; result: CreateResult }): JSX.Element {
  const plan = name === "" ? null : result.plan;
  const vm = plan?.vms[0];
  const ip = vm?.definition?.nics[0]?.ip;
  const notes = [...(vm?.warnings ?? []), ...(plan?.warnings ?? []), ...(plan?.skippedChecks ?? [])];
  return (
    <div class="dry-run" role="status">
      <b>Dry run</b>
      {name === "" ? (
        <p class="soft">Enter a name to preview where the VM would run.</p>
      ) : result.refusal !== null ? (
        <p class="st bad">Fix the errors above.</p>
      ) : vm === undefined ? (
        <Skeleton lines={1} />
      ) : plan!.vms.length > 1 ? (
        <Placements planned={plan!.vms} />
      ) : vm.node === "" ? (
        <p class="st wait">
          {name} would be pending: {describePending(vm)}.
        </p>
      ) : (
        <p class="st go">
          {name} would start on {vm.node}
          {ip && ` with IP address ${ip}`}.
        </p>
      )}
      {plan?.cost && <p>{formatEstimate(plan.cost)}.</p>}
      {[...new Set(notes)].map((text) => (
        <p key={text} class="soft">
          <Prose text={text} />
        </p>
      ))}
    </div>
  );
}

function Placements({ planned }: { planned: readonly Vm[] }): JSX.Element {
  const { pending = [], placed = [] } = Object.groupBy(planned, ({ node }) => (node === "" ? "pending" : "placed"));
  const perNode = [...Map.groupBy(placed, ({ node }) => node)].map(([node, group]) => `${group.length} on ${node}`);
  return (
    <>
      {placed.length > 0 && (
        <p class="st go">
          {formatCount(placed.length, "VM")} would start: {formatNames(perNode, 6)}.
        </p>
      )}
      {pending.length > 0 && (
        <p class="st wait">
          {formatNames(pending.map(({ name }) => name))} would be pending: {describePending(pending[0]!)}.
        </p>
      )}
    </>
  );
}

function describePending({ pendingReasons }: Vm): string {
  return formatReasons(pendingReasons) || "no node can run it right now";
}

/**
 * The YAML comes from the dry run, so it includes what the API fills in. The command and the API call contain only the form's values, so they can
 * be reused for another VM, which gets its own addresses.
 */
function EquivalentTabs({ draft, planned }: { draft: Draft; planned: VmDefinition__Output | null }): JSX.Element {
  const writer = useSignal<typeof Writer | null>(null);
  useEffect(() => void import("../../format/definition.ts").then((loaded) => (writer.value = loaded)), []);
  const tab = activeTab(TABS);
  const format = ({ definitionYaml, EXPORT_NOTE }: typeof Writer): string => {
    if (tab === "curl") return formatCurl("POST", "/vms", toRequest({ ...draft, password: draft.password && "SECRET" }));
    // Standard input carries the definition, so the password goes into it as the hash from the dry run.
    const password = planned?.context?.password;
    const definitions = toDefinitions(draft).map((one) => (password ? { ...one, context: { ...one.context, password } } : one));
    const yaml = definitions.map(definitionYaml).join("---\n");
    if (tab === "command")
      return withInput(
        formatCommand(["vm", "create"], { template: draft.template || false, node: toRequest(draft).node ?? false, file: "-" }),
        yaml,
      );
    return planned === null ? yaml : EXPORT_NOTE + definitionYaml(planned);
  };
  return (
    <section class="stack">
      <Tabs label="Equivalent definition and commands" tabs={TABS} />
      {writer.value === null ? (
        <Skeleton />
      ) : (
        <Code text={ignoring("invalid", () => format(writer.value!)) ?? "# Fix the errors in the form to see this."} />
      )}
      <p class="soft">
        {tab === "yaml" && planned !== null
          ? `The full definition of ${planned.name}, including defaults. Automatic addresses are not reserved until you create the VM.`
          : "This updates as you fill in the form."}
      </p>
    </section>
  );
}
