/** The fields of the Create VM form. */
import { useComputed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { formatMib } from "../../../base/units.ts";
import type {
  ListCloudsResponse__Output,
  ListNetworksResponse__Output,
  ListPoolsResponse__Output,
  ListVdcsResponse__Output,
} from "../../../gen/roost/v1/resource.ts";
import { isGranted } from "../../../model/access/grant-list.ts";
import { canUseNetwork } from "../../../model/network/tenancy.ts";
import type { HaVerdict__Output } from "../../../gen/roost/v1/vm.ts";
import {
  type Draft,
  osDefaults,
  type DraftField,
  hasCloudInit,
  imageDefaults,
  inheritsHa,
  isInstaller,
  isOnBridge,
  SIZES,
  templateDefaults,
  wantsHa,
} from "../../view-models/new-vm.ts";
import { hasRole, nodes, useQuery } from "../../client/store.ts";
import { formatFree } from "../../format/text.ts";
import { choices, type FormField } from "../../forms/form.ts";
import { listVmLabels } from "../../view-models/labels.ts";
import { freeMemoryMib } from "../../view-models/sizes.ts";
import { CPU_MODEL_FIELD, FIRMWARES } from "../../view-models/vm-hardware.ts";
import type { Image__Output } from "../../../gen/roost/v1/image.ts";
import { VM_FIELDS } from "../../../model/vm/fields.ts";
import { listBridgeOptions, VLAN_FIELDS } from "../../view-models/host-bridges.ts";
import { Prose } from "../basics.tsx";
import { FormInput } from "../form/input.tsx";
import { FieldError, Field } from "../form/fields.tsx";
import { RadioGroup, NumberInput, RadioOption } from "../form/inputs.tsx";
import type { Template__Output } from "../../../gen/roost/v1/snapshot.ts";

type TextKey = { [Key in keyof Draft]-?: Draft[Key] extends string ? Key : never }[keyof Draft];

/** The server's messages name the CLI's flags. */
export const NEW_VM_LABELS = { count: "Number of VMs", pool: "Storage pool", vdc: "Virtual datacenter", node: "Node" };

interface FieldsProps {
  draft: Draft;
  onChange: (part: Partial<Draft>) => void;
  images: readonly Image__Output[];
  templates: readonly Template__Output[];
  /** The pool that the dry run chose; empty if unknown. */
  plannedPool: string;
  /** From the dry run; null until it returns. */
  haVerdict: HaVerdict__Output | null;
  errors: ReadonlyMap<DraftField, string>;
}

export function NewVmFields({ draft, onChange, images, templates, plannedPool, haVerdict, errors }: FieldsProps): JSX.Element {
  const isUnprotected = haVerdict !== null && !["protected", "not-running", "ha-off"].includes(haVerdict.code);
  const isHaAutomatic = isUnprotected && !inheritsHa(draft);
  const nicCount = draft.inherited?.nics.length ?? 0;
  const vdcs = useQuery<ListVdcsResponse__Output>("/vdcs", ["vdc"]).value.value?.vdcs.filter(({ name }) => hasRole("operator", name)) ?? [];
  const granted = vdcs.find(({ name }) => name === draft.vdc)?.pools;
  const pools =
    useQuery<ListPoolsResponse__Output>("/pools", ["pool"]).value.value?.pools.filter(({ name }) => isGranted(granted, name)) ?? [];
  const allNetworks = useQuery<ListNetworksResponse__Output>("/networks", ["network"]).value.value?.networks;
  const networks = allNetworks?.filter((one) => canUseNetwork(one, draft.vdc)) ?? [];
  const hasNoNetwork = allNetworks !== undefined && networks.length === 0 && draft.vdc !== "default";
  const names = networks.map(({ name }) => name);
  const fallback = names.length === 0 || names.includes("default") || draft.vdc === "default" ? "default" : names[0]!;
  const bridges = listBridgeOptions(nodes.value);
  // The selected network may be another vdc's.
  const isStale = allNetworks !== undefined && ![...names, ...Object.keys(bridges), fallback, ""].includes(draft.network);
  useLayoutEffect(() => void (isStale && onChange({ network: fallback })), [isStale, fallback]);
  const isListed = SIZES.some((size) => size.cpus === draft.cpus && size.memoryGib === draft.memoryGib);
  const isOther = useSignal(false);
  const first = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => first.current?.focus(), []);
  const input = bindInputs({ draft, onChange, errors });
  const poolOptions = {
    "": draft.pool === "" && plannedPool !== "" ? `Automatic (${plannedPool})` : "Automatic",
    ...Object.fromEntries(pools.map(({ name, shared }) => [name, `${name} (${shared ? "shared" : "local"})`])),
  };
  const networkOptions = {
    ...(draft.template !== "" && { "": "Same as the template" }),
    [fallback]: hasNoNetwork ? "None available" : fallback,
    ...Object.fromEntries(networks.map(({ name, subnet }) => [name, `${name} (${subnet})`])),
    ...bridges,
  };
  const { installers = [], disks = [] } = Object.groupBy(images, (image) =>
    isInstaller(image) && image.name !== draft.image ? "installers" : "disks",
  );
  // A hybrid ISO also boots as a disk.
  const installer = installers.find(({ name }) => name === draft.cds[0]);
  return (
    <>
      <div class="even gapped">
        <Field id="name" label="Name" error={errors.get("name")}>
          <input
            ref={first}
            id="name"
            autocomplete="off"
            value={draft.name}
            onInput={(event) => onChange({ name: event.currentTarget.value })}
          />
        </Field>
        {input("count", {
          label: NEW_VM_LABELS.count,
          placeholder: "1",
          ...(draft.count !== "" && { help: "Named NAME-1, NAME-2 and so on" }),
        })}
      </div>
      <RadioGroup label={templates.length === 0 ? "Image" : "Image or template"} error={errors.get("image")}>
        {disks.map((image) => (
          <RadioOption
            key={image.name}
            group="image"
            checked={draft.image === image.name}
            pick={() => onChange(imageDefaults(draft, image.name))}
            text={image.name}
            small={image.sizeBytes === 0 ? "importing" : formatMib(image.sizeBytes / 2 ** 20)}
          />
        ))}
        {templates.map((template) => (
          <RadioOption
            key={template.id}
            group="image"
            checked={draft.template === template.name}
            pick={() => onChange(templateDefaults(template))}
            text={template.name}
            small="template"
          />
        ))}
        <RadioOption
          group="image"
          checked={!hasCloudInit(draft)}
          pick={() => onChange(imageDefaults(draft, ""))}
          text="None"
          small="blank disk or ISO"
        />
      </RadioGroup>
      {!hasCloudInit(draft) && (
        <CdromFields
          draft={draft}
          onChange={onChange}
          images={[...installers, ...disks].map(({ name }) => name)}
          error={errors.get("cd")}
        />
      )}
      {!hasCloudInit(draft) && installer !== undefined && (
        <p class="field">
          <button type="button" onClick={() => onChange(imageDefaults(draft, installer.name))}>
            Use {installer.name} as a disk image
          </button>
        </p>
      )}
      <RadioGroup label="Size" error={errors.get("size")}>
        {SIZES.map((size) => (
          <RadioOption
            key={`${size.cpus} ${size.memoryGib}`}
            group="size"
            checked={!isOther.value && size.cpus === draft.cpus && size.memoryGib === draft.memoryGib}
            pick={() => {
              isOther.value = false;
              onChange(size);
            }}
            text={size.cpus === 1 ? "1 CPU" : `${size.cpus} CPUs`}
            small={`${size.memoryGib} GiB`}
          />
        ))}
        <RadioOption group="size" checked={isOther.value || !isListed} pick={() => (isOther.value = true)} text="Custom" small="" />
      </RadioGroup>
      {(isOther.value || !isListed) && (
        <div class="even gapped">
          <NumberInput id="cpus" label="CPUs" value={draft.cpus} onChange={(cpus) => onChange({ cpus })} />
          <NumberInput id="memory" label="Memory (GiB)" value={draft.memoryGib} onChange={(memoryGib) => onChange({ memoryGib })} />
        </div>
      )}
      <div class="even gapped">
        <NumberInput
          id="disk"
          label="Disk (GiB)"
          value={draft.diskGib}
          onChange={(diskGib) => onChange({ diskGib })}
          error={errors.get("disk")}
        />
        {(pools.length > 1 || draft.pool !== "" || errors.has("pool")) &&
          input("pool", { label: NEW_VM_LABELS.pool, options: poolOptions })}
        {vdcs.length > 1 && input("vdc", { label: NEW_VM_LABELS.vdc, options: choices(vdcs.map(({ name }) => name)) })}
        {input("network", {
          label: "Network",
          options: networkOptions,
          ...(nicCount > 1 && { help: `For the first of the template's ${nicCount} NICs` }),
          ...(hasNoNetwork && !isOnBridge(draft) && { empty: { noun: "network", kind: "network", vdc: draft.vdc } }),
        })}
        {isOnBridge(draft) && [input("vlan", VLAN_FIELDS.vlan), input("trunks", VLAN_FIELDS.trunks)]}
      </div>
      {hasCloudInit(draft) ? (
        input("sshKeys", { label: "SSH public keys (one per line)", placeholder: "ssh-ed25519 AAAA… ada@laptop", lines: 2 })
      ) : (
        <MachineFields draft={draft} onChange={onChange} error={errors.get("machine")} />
      )}
      <div class="field">
        <label class="check">
          <input
            type="checkbox"
            checked={wantsHa(draft) && !isHaAutomatic}
            disabled={isHaAutomatic}
            onChange={(event) => onChange({ ha: event.currentTarget.checked })}
          />
          Restart the VM on another node if its node fails (HA)
        </label>
        {isUnprotected && (
          <p class="soft">
            <Prose text={`This VM would not be HA-protected: ${haVerdict.reason}`} /> HA takes effect once that is resolved.
          </p>
        )}
      </div>
      <MoreOptions draft={draft} onChange={onChange} errors={errors} />
      <FieldError text={errors.get("other")} />
    </>
  );
}

type DraftProps = Pick<FieldsProps, "draft" | "onChange" | "errors">;

function bindInputs({ draft, onChange, errors }: DraftProps): (key: TextKey, field: FormField) => JSX.Element {
  return (key, field) => (
    <FormInput
      key={key}
      id={key}
      field={field}
      value={draft[key]}
      error={errors.get(key)}
      onChange={(value) => onChange({ [key]: value })}
    />
  );
}

/** An empty field keeps the template's value. */
function describeInherited(value: string | undefined): string | undefined {
  return value ? `${value} (from the template)` : undefined;
}

/** What a first VM does not need. It opens by itself to show an error. */
function MoreOptions({ draft, onChange, errors }: DraftProps): JSX.Element {
  const details = useRef<HTMLDetailsElement>(null);
  useLayoutEffect(() => {
    if (details.current?.querySelector(".bad")) details.current.open = true;
  }, [errors]);
  const input = bindInputs({ draft, onChange, errors });
  const { ha, quiesceTimeout, context } = draft.inherited ?? {};
  const labels = useComputed(listVmLabels);
  const clouds =
    useQuery<ListCloudsResponse__Output>("/clouds", ["cloud"]).value.value?.clouds.filter((one) => one.vdcs.includes(draft.vdc)) ?? [];
  const cloudNames = choices(clouds.map(({ name }) => name));
  const hosts = nodes.value.filter(({ state, witness }) => state === "ready" && !witness);
  const nodeOptions = {
    "": "Automatic",
    ...Object.fromEntries(hosts.map((node) => [node.name, `${node.name} (${formatFree(freeMemoryMib(node))} free)`])),
  };
  return (
    <details ref={details}>
      <summary>More options</summary>
      <div class="stack gap">
        <div class="even gapped">
          {!isOnBridge(draft) && input("ip", { label: "IP address", placeholder: "Automatic" })}
          {(clouds.length > 0 || draft.target !== "") && input("target", { label: "Target", options: { "": "The hosts", ...cloudNames } })}
          {hosts.length > 0 && draft.target === "" && input("node", { label: NEW_VM_LABELS.node, options: nodeOptions })}
          {(clouds.length > 0 || draft.cloud !== "") &&
            draft.target === "" &&
            input("cloud", { label: "Cloud", options: { "": "None", any: "Any", ...cloudNames }, help: "Used if no host fits" })}
          {(hosts.length > 1 || Boolean(ha?.maxLoss)) &&
            input("maxLoss", {
              label: "Maximum data loss",
              placeholder: describeInherited(ha?.maxLoss) ?? "Not replicated",
              help: "For local disks, such as 5m",
            })}
          {draft.template === "" && input("cpuModel", CPU_MODEL_FIELD)}
          {input("backup", {
            label: VM_FIELDS.backup.label,
            options: { "": draft.template === "" ? "On" : "Same as the template", off: "Off" },
          })}
          {input("quiesceTimeout", {
            label: VM_FIELDS.quiesceTimeout.label,
            placeholder: describeInherited(quiesceTimeout) ?? VM_FIELDS.quiesceTimeout.default,
          })}
        </div>
        {draft.template === "" && hasCloudInit(draft) && <MachineFields draft={draft} onChange={onChange} error={errors.get("machine")} />}
        {hasCloudInit(draft) && (
          <>
            <div class="even gapped">
              {input("user", { label: "User", placeholder: describeInherited(context?.user) ?? "The image's default user" })}
              {input("password", {
                label: "Password",
                placeholder: draft.template === "" ? "None" : "Same as the template",
                isSecret: true,
                isRepeated: true,
              })}
            </div>
            {input("userData", {
              label: "User data",
              placeholder: "#cloud-config\npackages: [nginx]",
              lines: 2,
              help: "Up to 256 KiB in any format, such as cloud-config, Ignition or Talos",
            })}
          </>
        )}
        {input("labels", { label: "Labels", list: { of: "pairs", noun: "label", options: labels.value } })}
      </div>
    </details>
  );
}

type PartProps = Pick<FieldsProps, "draft" | "onChange"> & { error: string | undefined };

/** The second drive is for the VirtIO drivers that a Windows installer needs. */
function CdromFields({ draft, onChange, images, error }: PartProps & { images: readonly string[] }): JSX.Element {
  const drives = ["Installer CD", "Second CD (for drivers)"];
  return (
    <div class="even gapped">
      {drives.map((label, i) => (
        <Field key={label} id={`cd${i}`} label={label} error={i === 0 ? error : undefined}>
          <select
            id={`cd${i}`}
            value={draft.cds[i] ?? ""}
            onChange={(event) => onChange({ cds: drives.map((_, k) => (k === i ? event.currentTarget.value : (draft.cds[k] ?? ""))) })}
          >
            <option value="">None</option>
            {images.map((image) => (
              <option key={image}>{image}</option>
            ))}
          </select>
        </Field>
      ))}
    </div>
  );
}

function MachineFields({ draft, onChange, error }: PartProps): JSX.Element {
  return (
    <div class="even gapped">
      <Field id="system" label="Guest OS">
        <select
          id="system"
          value={draft.isWindows ? "windows" : "other"}
          onChange={(event) => onChange(osDefaults(draft, event.currentTarget.value === "windows"))}
        >
          <option value="other">Linux or other</option>
          <option value="windows">Windows</option>
        </select>
      </Field>
      <Field id="firmware" label="Firmware" error={error}>
        <select id="firmware" value={draft.firmware} onChange={(event) => onChange({ firmware: event.currentTarget.value })}>
          {Object.entries(FIRMWARES).map(([firmware, text]) => (
            <option key={firmware} value={firmware}>
              {text}
            </option>
          ))}
        </select>
      </Field>
      <Field id="hypervisor" label="Hypervisor">
        <input
          id="hypervisor"
          placeholder="qemu"
          value={draft.hypervisor}
          onInput={(event) => onChange({ hypervisor: event.currentTarget.value })}
        />
      </Field>
      <label class="check beside">
        <input type="checkbox" checked={draft.tpm} onChange={(event) => onChange({ tpm: event.currentTarget.checked })} /> TPM 2.0
      </label>
    </div>
  );
}
