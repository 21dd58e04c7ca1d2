/** The fields of the form for a new VM, each with its faults. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { ListNetworksResponse__Output, ListPoolsResponse__Output, ListVdcsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import type { HaVerdict__Output } from "../../../gen/roost/v1/vm.ts";
import { type Draft, osDefaults, type DraftField, SIZES } from "../../view-models/new-vm.ts";
import { hasRole, useQuery } from "../../client/store.ts";
import { formatMemory } from "../../format/text.ts";
import { FieldError, Field } from "../form/fields.tsx";
import { RadioGroup, NumberInput, RadioOption } from "../form/inputs.tsx";

interface FieldsProps {
  draft: Draft;
  onChange: (part: Partial<Draft>) => void;
  /** Size in bytes; 0: not known yet. */
  images: readonly { name: string; size: number }[];
  /** Where the API would make the disk. Empty: that is not known. */
  plannedPool: string;
  /** From the dry run; null until it has answered. */
  haVerdict: HaVerdict__Output | null;
  errors: ReadonlyMap<DraftField, string>;
}

export function NewVmFields({ draft, onChange, images, plannedPool, haVerdict, errors }: FieldsProps): JSX.Element {
  const isUnprotected = haVerdict !== null && !["protected", "not-running", "ha-off"].includes(haVerdict.code);
  const pools = useQuery<ListPoolsResponse__Output>("/pools", ["pool"]).value.value?.pools ?? [];
  const networks = useQuery<ListNetworksResponse__Output>("/networks", ["network"]).value.value?.networks ?? [];
  const vdcs = useQuery<ListVdcsResponse__Output>("/vdcs", ["vdc"]).value.value?.vdcs.filter(({ name }) => hasRole("operator", name)) ?? [];
  const isListed = SIZES.some((size) => size.cpus === draft.cpus && size.memoryGib === draft.memoryGib);
  const isOther = useSignal(false);
  const first = useRef<HTMLInputElement>(null);
  useEffect(() => first.current?.focus(), []);
  return (
    <>
      <Field id="name" label="Name" error={errors.get("name")}>
        <input
          ref={first}
          id="name"
          autocomplete="off"
          value={draft.name}
          onInput={(event) => onChange({ name: event.currentTarget.value })}
        />
      </Field>
      <RadioGroup label="Image" error={errors.get("image")}>
        {images.map((image) => (
          <RadioOption
            key={image.name}
            group="image"
            checked={draft.image === image.name}
            pick={() => onChange({ image: image.name })}
            text={image.name}
            small={image.size === 0 ? "arrives" : formatMemory(image.size / 2 ** 20)}
          />
        ))}
        <RadioOption group="image" checked={draft.image === ""} pick={() => onChange({ image: "" })} text="None" small="an empty disk" />
      </RadioGroup>
      {draft.image === "" && (
        <CdromFields draft={draft} onChange={onChange} images={images.map(({ name }) => name)} error={errors.get("cd")} />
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
        <RadioOption group="size" checked={isOther.value || !isListed} pick={() => (isOther.value = true)} text="Other" small="" />
      </RadioGroup>
      {(isOther.value || !isListed) && (
        <div class="even gapped">
          <NumberInput id="cpus" label="CPUs" value={draft.cpus} say={(cpus) => onChange({ cpus })} />
          <NumberInput id="memory" label="Memory, GiB" value={draft.memoryGib} say={(memoryGib) => onChange({ memoryGib })} />
        </div>
      )}
      <div class="even gapped">
        <NumberInput
          id="disk"
          label="Disk, GiB"
          value={draft.diskGib}
          say={(diskGib) => onChange({ diskGib })}
          error={errors.get("disk")}
        />
        {(pools.length > 1 || errors.has("pool")) && (
          <Field id="pool" label="In pool" error={errors.get("pool")}>
            <select id="pool" value={draft.pool} onChange={(event) => onChange({ pool: event.currentTarget.value })}>
              <option value="">the usual one{draft.pool === "" && plannedPool !== "" && `: ${plannedPool}`}</option>
              {pools.map(({ name, shared }) => (
                <option key={name} value={name}>
                  {name}, {shared ? "on all nodes" : "on one node"}
                </option>
              ))}
            </select>
          </Field>
        )}
        <Field id="network" label="Network" error={errors.get("network")}>
          <select id="network" value={draft.network} onChange={(event) => onChange({ network: event.currentTarget.value })}>
            {!networks.some((network) => network.name === "default") && <option>default</option>}
            {networks.map((network) => (
              <option key={network.id} value={network.name}>
                {network.name}, {network.subnet}
              </option>
            ))}
          </select>
        </Field>
        {vdcs.length > 1 && (
          <Field id="vdc" label="Virtual datacenter">
            <select id="vdc" value={draft.vdc} onChange={(event) => onChange({ vdc: event.currentTarget.value })}>
              {vdcs.map(({ name: vdc }) => (
                <option key={vdc}>{vdc}</option>
              ))}
            </select>
          </Field>
        )}
      </div>
      <MachineFields draft={draft} onChange={onChange} error={errors.get("machine")} />
      {draft.image !== "" && (
        <Field id="key" label="SSH key that may log in" error={errors.get("key")}>
          <input
            id="key"
            autocomplete="off"
            placeholder="ssh-ed25519 AAAA… ada@laptop"
            value={draft.sshKey}
            onInput={(event) => onChange({ sshKey: event.currentTarget.value })}
          />
        </Field>
      )}
      <label class="acts">
        <input
          type="checkbox"
          checked={draft.recovers && !isUnprotected}
          disabled={isUnprotected}
          onChange={(event) => onChange({ recovers: event.currentTarget.checked })}
        />{" "}
        Restart on another node if its node fails (HA)
      </label>
      {isUnprotected && <p class="soft">This VM would not be HA-protected: {haVerdict.reason}. HA takes effect once that is resolved.</p>}
      {errors.has("other") && <FieldError text={errors.get("other")} />}
    </>
  );
}

type PartProps = Pick<FieldsProps, "draft" | "onChange"> & { error: string | undefined };

/** An installer and, for Windows, its drivers. */
function CdromFields({ draft, onChange, images, error }: PartProps & { images: readonly string[] }): JSX.Element {
  const drives = ["Installs from the CD", "Second CD, such as drivers"];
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

const FIRMWARES = { bios: "BIOS", uefi: "UEFI", "uefi-secure": "UEFI with secure boot" } as const;

function MachineFields({ draft, onChange, error }: PartProps): JSX.Element {
  return (
    <div class="even gapped">
      <Field id="system" label="System">
        <select
          id="system"
          value={draft.isWindows ? "windows" : "other"}
          onChange={(event) => onChange(osDefaults(draft, event.currentTarget.value === "windows"))}
        >
          <option value="other">Linux and others</option>
          <option value="windows">Windows</option>
        </select>
      </Field>
      <Field id="firmware" label="Starts with" error={error}>
        <select
          id="firmware"
          value={draft.firmware}
          onChange={(event) => onChange({ firmware: event.currentTarget.value as Draft["firmware"] })}
        >
          {Object.entries(FIRMWARES).map(([firmware, text]) => (
            <option key={firmware} value={firmware}>
              {text}
            </option>
          ))}
        </select>
      </Field>
      <label class="acts">
        <input type="checkbox" checked={draft.tpm} onChange={(event) => onChange({ tpm: event.currentTarget.checked })} /> TPM 2.0
      </label>
    </div>
  );
}
