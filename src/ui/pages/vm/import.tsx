/** The Import VM form, with a live dry run of what is kept, changed and lost. */
import { type Signal, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useLayoutEffect } from "preact/hooks";
import type { ImportFile, ImportPlan__Output, ImportVmResponse__Output } from "../../../gen/roost/v1/import.ts";
import type { ListNetworksResponse__Output, ListPoolsResponse__Output, ListVdcsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import { HEAD_BYTES, PLAN_SECTIONS } from "../../../model/import/source.ts";
import { canUseNetwork } from "../../../model/network/tenancy.ts";
import { type ApiError, send } from "../../client/api.ts";
import { nodes, useQuery } from "../../client/store.ts";
import { suggestions } from "../../client/suggestions.ts";
import { Transfer } from "../../client/transfers.ts";
import { upload } from "../../client/upload.ts";
import { Action, EquivalentCommand, ErrorMessage, FlagLabels, Prose, renderHintPart, Skeleton } from "../../components/basics.tsx";
import { Field, type FieldProps, TextField } from "../../components/form/fields.tsx";
import { FileField } from "../../components/form/file-field.tsx";
import { useDryRun } from "../../components/form/use-dry-run.ts";
import { useSubmit } from "../../components/form/use-submit.tsx";
import { splitHint } from "../../format/hints.ts";
import { formatCommand } from "../../format/shell-commands.ts";
import { formatNames } from "../../format/text.ts";
import { listHostNames } from "../../forms/form.ts";

const DESCRIPTION_NAME = /\.(?:ova|ovf|vmx|xml|conf|vma(?:\.\w+)?)$/i;

/** The server's messages name the CLI's flags. */
const FLAG_LABELS = {
  name: "Name",
  network: "Network",
  pool: "Storage pool",
  vdc: "Vdc",
  configuration: "Configuration",
  node: "Node with the disks",
  "in-place": "Take over its disks",
  "new-identity": "Generate new MAC addresses",
  start: "Start the VM",
};

export function ImportVm(): JSX.Element {
  return (
    <FlagLabels.Provider value={FLAG_LABELS}>
      <ImportForm />
    </FlagLabels.Provider>
  );
}

function ImportForm(): JSX.Element {
  /** The description or archive is first. */
  const files = useSignal<File[]>([]);
  const url = useSignal("");
  const name = useSignal("");
  const pool = useSignal("");
  const vdc = useSignal("");
  const configuration = useSignal("");
  /** Of a file with several VMs: the original names of all, and of those to import. */
  const selection = useSignal<{ all: string[]; chosen: string[] } | null>(null);
  const networks = useSignal<Record<string, string>>({});
  const start = useSignal(false);
  const newIdentity = useSignal(false);
  const takesOver = useSignal(false);
  const node = useSignal("");
  const { run, isBusy, refused, findFieldError, bindForm, redirect } = useSubmit();
  const pools = useQuery<ListPoolsResponse__Output>("/pools", ["pool"]).value.value?.pools ?? [];
  const vdcs = useQuery<ListVdcsResponse__Output>("/vdcs", ["vdc"]).value.value?.vdcs ?? [];
  const known = useQuery<ListNetworksResponse__Output>("/networks", ["network"]).value.value?.networks ?? [];
  const targets = new Set([
    ...known.flatMap((one) => (canUseNetwork(one, vdc.value || "default") ? one.name : [])),
    ...nodes.value.flatMap(({ bridges }) => bridges.filter((bridge) => !/^roost\d+$/.test(bridge))),
  ]);

  const [first] = files.value;
  const source = url.value.trim();
  const mapping = Object.entries(networks.value).filter(([, to]) => to === "none" || targets.has(to));
  const canTakeOver = files.value.length === 1 && first!.name.endsWith(".conf");
  const inPlace = canTakeOver && takesOver.value;
  const hosts = listHostNames();
  const options = {
    inPlace,
    node: inPlace ? node.value || (hosts[0] ?? "") : "",
    vms: selection.value?.chosen ?? [],
    configuration: configuration.value,
    name: name.value.trim(),
    pool: pool.value,
    vdc: vdc.value,
    networks: Object.fromEntries(mapping),
    newIdentity: newIdentity.value,
  };
  const { plans, warnings, error, isPending, withoutDryRuns } = usePlans(first ?? source, options);
  const allVms = selection.value?.all ?? plans.map(({ originalName }) => originalName);
  const chosenVms = selection.value?.chosen ?? allVms;
  const configurations = plans[0]?.configurations ?? [];
  useLayoutEffect(() => {
    selection.value = null;
    configuration.value = "";
    networks.value = {};
  }, [first, source]);
  // A mapping stays in view, and can be undone, even if the dry run has failed because of it.
  const originalNetworks = new Set([...plans.flatMap((plan) => plan.originalNetworks), ...mapping.map(([from]) => from)]);
  const getFieldError = (field: RegExp): string | undefined =>
    error?.fields.find((one) => field.test(one.field))?.message ?? findFieldError(field);
  const importVms = async (): Promise<ImportVmResponse__Output> => {
    const input = await (first === undefined
      ? { files: [{ source }] }
      : inPlace
        ? { files: [{ head: await readHead(first) }] }
        : uploadFiles(files.value, plans[0]?.definition?.disks[0]?.pool ?? ""));
    const response = await send<ImportVmResponse__Output>("POST", "/vms/import", { ...options, ...input, start: start.value });
    redirect(response.taskIds.length === 1 ? `/tasks/${response.taskIds[0]}` : "/activity?type=task");
    return response;
  };
  const subject = plans.length > 1 ? `${plans.length} VMs` : plans[0]?.definition?.name || "VM";
  const submit = (): Promise<boolean> =>
    run({ failed: `Could not import ${subject}.`, done: `The import of ${subject} has started.` }, () => withoutDryRuns(importVms()));
  const isRefused = error !== null && !error.isTransient;
  const [blocked = null] = [
    isBusy && "the import is in progress",
    first === undefined && source === "" && "choose a file or enter a URL",
    selection.value?.chosen.length === 0 && "select at least one VM",
    isPending && "the dry run is in progress",
    (isRefused || plans.some(({ blockers }) => blockers.length > 0)) && "the dry run found a problem",
  ].filter((reason) => reason !== false);
  return (
    <>
      <div>
        <h1>Import VM</h1>
        <p class="soft">
          Choose an OVA or a Proxmox VE backup. For an OVF, VMX, libvirt XML or Proxmox VE configuration file, select it together with its
          disks, unless they are already on a node's thin LVM or ZFS.
        </p>
      </div>
      <div class="two">
        <form class="stack" {...bindForm(blocked, submit)}>
          <fieldset class="stack" disabled={isBusy}>
            <FileField
              multiple
              what="the VM's files"
              files={files.value}
              onFiles={(chosen) => {
                files.value = chosen.toSorted((a, b) => Number(DESCRIPTION_NAME.test(b.name)) - Number(DESCRIPTION_NAME.test(a.name)));
                url.value = "";
              }}
            />
            <Field id="url" label="Or a URL">
              <input
                id="url"
                autocomplete="off"
                placeholder="https://…/appliance.ova"
                value={url.value}
                onInput={(event) => {
                  url.value = event.currentTarget.value;
                  files.value = [];
                }}
              />
            </Field>
            {canTakeOver && <Checkbox label="Take over its disks on thin LVM or ZFS, without a copy" value={takesOver} />}
            {inPlace && (
              <Select
                id="node"
                label="Node with the disks"
                choices={hosts.map(toChoice)}
                value={options.node}
                onChange={(to) => (node.value = to)}
              />
            )}
            {allVms.length > 1 &&
              allVms.map((vm) => (
                <label key={vm} class="check">
                  <input
                    type="checkbox"
                    checked={chosenVms.includes(vm)}
                    onChange={({ currentTarget: { checked } }) =>
                      (selection.value = { all: allVms, chosen: allVms.filter((one) => (one === vm ? checked : chosenVms.includes(one))) })
                    }
                  />{" "}
                  Include {vm}
                </label>
              ))}
            {(configurations.length > 0 || configuration.value !== "") && (
              <Select
                id="configuration"
                label="Configuration"
                choices={[["", "Default"], ...configurations.map(toChoice)]}
                value={configuration.value}
                onChange={(to) => (configuration.value = to)}
              />
            )}
            <TextField
              id="name"
              label="Name (optional)"
              placeholder={plans.length === 1 ? (plans[0]?.definition?.name ?? "") : ""}
              value={name}
              error={getFieldError(/^name/)}
            />
            {[...originalNetworks].map((from, i) => (
              <Select
                key={from}
                id={`network-${i}`}
                label={`Network for "${from}"`}
                choices={[["", "Match by name"], ...[...targets].map(toChoice), ["none", "No NIC"]]}
                value={new Map(mapping).get(from) ?? ""}
                onChange={(to) => (networks.value = { ...networks.value, [from]: to })}
              />
            ))}
            {(
              [
                ["pool", "Storage pool", pools, pool],
                ["vdc", "Vdc", vdcs, vdc],
              ] as const
            ).map(([id, label, rows, chosen]) => {
              const choices: Choice[] = [["", "Default"], ...rows.map((row) => toChoice(row.name))];
              return (
                rows.length > 1 && (
                  <Select
                    key={id}
                    {...{ id, label, choices }}
                    error={getFieldError(new RegExp(`^${id}`))}
                    value={chosen.value}
                    onChange={(to) => (chosen.value = to)}
                  />
                )
              );
            })}
            <Checkbox label="Generate new MAC addresses and a new SMBIOS UUID" value={newIdentity} />
            <Checkbox label="Start the VM after the import" value={start} />
          </fieldset>
          <ErrorMessage what="The dry run failed." error={error} />
          {!isRefused && refused}
          <div class="acts">
            <Action kind="main" role="admin" blocked={blocked} onClick={() => void submit()}>
              Import {subject}
            </Action>
            <input type="submit" hidden />
          </div>
          <EquivalentCommand
            texts={[
              formatCommand(["vm", "import", first === undefined ? source || "FILE" : `./${first.name}`, ...options.vms], {
                configuration: options.configuration || false,
                name: options.name || false,
                network: mapping.map(([from, to]) => `${from}=${to}`),
                inPlace,
                node: options.node || false,
                pool: options.pool || false,
                vdc: options.vdc || false,
                newIdentity: newIdentity.value,
                start: start.value,
              }),
            ]}
          />
        </form>
        <section class="stack" aria-label="Dry run" aria-live="polite" aria-busy={isPending || undefined}>
          {isPending && (plans.length === 0 ? <Skeleton /> : <p class="st go">Updating the dry run. This one is outdated.</p>)}
          {plans.map((plan) => (
            <Plan key={plan.originalName} plan={plan} />
          ))}
          {warnings.map((text) => (
            <p key={text} class="st wait">
              <Prose text={text} />
            </p>
          ))}
        </section>
      </div>
    </>
  );
}

type Choice = readonly [value: string, label: string];

const toChoice = (name: string): Choice => [name, name];

interface SelectProps extends Omit<FieldProps, "children"> {
  choices: Choice[];
  value: string;
  onChange: (value: string) => void;
}

function Select(props: SelectProps): JSX.Element {
  return (
    <Field id={props.id} label={props.label} error={props.error}>
      <select id={props.id} value={props.value} onChange={(event) => props.onChange(event.currentTarget.value)}>
        {props.choices.map(([value, label]) => (
          <option key={value} value={value}>
            {label}
          </option>
        ))}
      </select>
    </Field>
  );
}

function Checkbox({ label, value }: { label: string; value: Signal<boolean> }): JSX.Element {
  return (
    <label class="check">
      <input type="checkbox" checked={value.value} onChange={(event) => (value.value = event.currentTarget.checked)} /> {label}
    </label>
  );
}

function Plan({ plan }: { plan: ImportPlan__Output }): JSX.Element {
  const sections = (["blockers", "lost", "changed", "kept"] as const).filter((key) => plan[key].length > 0);
  return (
    <>
      <h2>Dry run: {plan.definition?.name || "unnamed VM"}</h2>
      {sections.map((key) => (
        <div key={key}>
          <h3 class={key === "blockers" ? "st bad" : undefined}>{PLAN_SECTIONS[key]}</h3>
          <ul class="list">
            {plan[key].map(({ subject, detail }, i) => (
              <li key={i}>
                <span class="soft">{subject}</span> <span>{splitHint(detail, FLAG_LABELS, suggestions).map(renderHintPart)}</span>
              </li>
            ))}
          </ul>
        </div>
      ))}
    </>
  );
}

/** Sends only the start of a file. The last plans stay while new ones are pending, because the network fields come from them. */
function usePlans(input: File | string, options: object) {
  const empty = { plans: [] as ImportPlan__Output[], warnings: [] as string[], error: null as ApiError | null, isPending: false };
  const result = useSignal(empty);
  const inputs = [input, JSON.stringify(options)];
  useLayoutEffect(() => void (result.value = input === "" ? empty : { ...result.value, isPending: true }), inputs);
  const ask = async (outdated: AbortSignal) => {
    const file = typeof input === "string" ? { source: input } : { name: input.name, head: await readHead(input) };
    const body = { ...options, files: [file], validateOnly: true };
    return send<ImportVmResponse__Output>("POST", "/vms/import", body, outdated).catch((error: ApiError) => ({ error }));
  };
  const withoutDryRuns = useDryRun(input === "" ? null : ask, (answer) => (result.value = { ...empty, ...answer }), inputs);
  return { ...result.value, withoutDryRuns };
}

/** In Base64. */
async function readHead(file: File): Promise<string> {
  return new Uint8Array(await file.slice(0, HEAD_BYTES).arrayBuffer()).toBase64();
}

/** All files go to the node that takes the first. */
function uploadFiles(chosen: readonly File[], pool: string): Promise<{ files: ImportFile[]; pool: string; node: string }> {
  const all = chosen.filter(({ size }) => size > 0);
  const sumSizes = (files: readonly File[]): number => files.reduce((sum, { size }) => sum + size, 0);
  const title = `Uploading ${formatNames(all.map(({ name }) => name))}`;
  return new Transfer(title, sumSizes(all)).run(async (transfer) => {
    const result = { files: [] as ImportFile[], pool, node: "" };
    for (const [i, file] of all.entries()) {
      const headers = await upload(file, { purpose: "vm-import", pool, node: result.node }, transfer, sumSizes(all.slice(0, i)));
      result.files.push({ name: file.name, source: headers.get("roost-source") ?? "" });
      result.node = headers.get("roost-node") ?? "";
    }
    return result;
  });
}
