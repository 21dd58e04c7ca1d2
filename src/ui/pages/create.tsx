/** Creates a VM on one screen. Beside the form stands what would happen, and the same as YAML, command and curl. */
import { useComputed, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListNetworksResponse__Output } from "../../gen/roost/v1/network.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/pool.ts";
import type { ListVdcsResponse__Output } from "../../gen/roost/v1/vdc.ts";
import type { CreateVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { Refusal, send } from "../api.ts";
import { commandOf, definitionOf, type Draft, faultsIn, forSystem, type Place, SIZES } from "../new-vm.ts";
import { Action, Code, Ghost, openTab, Refused, State, Tabs } from "../parts/basics.tsx";
import { Fault, Field, type FieldProps } from "../parts/forms.tsx";
import { go, query } from "../place.ts";
import { curl } from "../shell.ts";
import { caller, may, useReading, vms } from "../store.ts";
import { memory } from "../text.ts";

/** The plan follows the form after this pause. */
const PAUSE_MS = 250;
/** The last key that was used stands in the form again. It is public. */
const KEY = "ssh-key";

const TABS = { yaml: "YAML", command: "Command", curl: "curl" };

/** What the API says to the form: what would become of it or has, or the faults. */
interface Answer {
  plan: CreateVmResponse__Output | null;
  refusal: Refusal | null;
}

export function CreateVm(): JSX.Element {
  const images = useReading<ListImagesResponse__Output>("/images", ["volume"]).value.value?.images;
  const pools = useReading<ListPoolsResponse__Output>("/pools", ["pool"]).value.value?.pools;
  const isKnown = images !== undefined && pools !== undefined;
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
    vdc: vdcsToUse()[0] ?? "default",
    sshKey: localStorage.getItem(KEY) ?? "",
    recovers: true,
  });
  const answer = useSignal<Answer>({ plan: null, refusal: null });
  const failed = useSignal<Refusal | null>(null);
  const faults = useComputed(() => faultsIn(answer.value.refusal));
  const say = (part: Partial<Draft>): void => void (draft.value = { ...draft.value, ...part });

  useEffect(() => {
    if (isKnown)
      say({
        image: images[0]?.name ?? "",
        pool: suggestedPool(pools, images[0]?.pool),
      });
  }, [isKnown]);
  useEffect(() => {
    if (draft.value.name === "" || !isKnown) return;
    let isOld = false;
    const timer = setTimeout(() => void create(draft.value, true).then((next) => isOld || (answer.value = next)), PAUSE_MS);
    return () => {
      isOld = true;
      clearTimeout(timer);
    };
  }, [draft.value, isKnown]);

  const submit = async (): Promise<void> => {
    const { plan, refusal } = await create(draft.value, false);
    if (plan !== null) {
      localStorage.setItem(KEY, draft.value.sshKey);
      // Its page opens before the event has told of it. If that was faster, it knows better.
      vms.value = new Map([...plan.vms.map((vm) => [vm.id, vm] as const), ...vms.value]);
      return go(`/vms/${encodeURIComponent(draft.value.name)}`);
    }
    failed.value = refusal?.fields.length === 0 ? refusal : null;
    answer.value = { plan: null, refusal };
  };
  const { name } = draft.value;
  const blocked =
    name === ""
      ? "it needs a name"
      : !isKnown
        ? "the images are not known yet"
        : faults.value.size > 0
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
          <Fields
            draft={draft.value}
            say={say}
            images={images?.map((image) => ({ name: image.name, size: image.sizeBytes, pool: image.pool })) ?? []}
            pools={pools ?? []}
            faults={faults.value}
          />
          <Refused what={`${name} was not created.`} refusal={failed.value} />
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
          <SameAsText draft={draft.value} />
        </section>
      </div>
    </>
  );
}

/** Whoever has no role in the whole cluster chooses among his own vdcs. */
function vdcsToUse(): string[] {
  return may("operator", null) ? ["default"] : Object.keys(caller.value?.grants?.vdcs ?? {}).filter((vdc) => may("operator", vdc));
}

async function create(draft: Draft, plan: boolean): Promise<Answer> {
  try {
    return { plan: await send<CreateVmResponse__Output>("POST", "/vms", { definitions: [definitionOf(draft)], plan }), refusal: null };
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return { plan: null, refusal: error };
  }
}

interface FieldsProps {
  draft: Draft;
  say: (part: Partial<Draft>) => void;
  /** Size in bytes; 0: not known yet. */
  images: readonly { name: string; size: number; pool: string }[];
  pools: readonly { name: string; shared: boolean }[];
  faults: ReadonlyMap<Place, string>;
}

/** The shared pool if there is exactly one, because HA protects the VM there. The command line chooses in the same way. */
function suggestedPool(pools: FieldsProps["pools"], ofImage: string | undefined): string {
  const [shared, another] = pools.filter((pool) => pool.shared);
  if (shared !== undefined && another === undefined) return shared.name;
  return ofImage ?? (pools.find(({ name }) => name === "default") ?? pools[0])?.name ?? "";
}

function Fields({ draft, say, images, pools, faults }: FieldsProps): JSX.Element {
  const networks = useReading<ListNetworksResponse__Output>("/networks", ["network"]).value.value?.networks ?? [];
  const vdcs = useReading<ListVdcsResponse__Output>("/vdcs", ["vdc"]).value.value?.vdcs.filter(({ name }) => may("operator", name)) ?? [];
  const isListed = SIZES.some((size) => size.cpus === draft.cpus && size.memoryGib === draft.memoryGib);
  const isOther = useSignal(false);
  return (
    <>
      <Field id="name" label="Name" fault={faults.get("name")}>
        <input id="name" autocomplete="off" value={draft.name} onInput={(event) => say({ name: event.currentTarget.value })} />
      </Field>
      <Choice label="Image" fault={faults.get("image")}>
        {images.map((image) => (
          <Pick
            key={image.name}
            group="image"
            checked={draft.image === image.name}
            pick={() => say({ image: image.name, pool: suggestedPool(pools, image.pool) })}
            text={image.name}
            small={image.size === 0 ? "arrives" : memory(image.size / 2 ** 20)}
          />
        ))}
        <Pick group="image" checked={draft.image === ""} pick={() => say({ image: "" })} text="None" small="an empty disk" />
      </Choice>
      {draft.image === "" && <Cds draft={draft} say={say} images={images.map(({ name }) => name)} fault={faults.get("cd")} />}
      <Choice label="Size" fault={faults.get("size")}>
        {SIZES.map((size) => (
          <Pick
            key={`${size.cpus} ${size.memoryGib}`}
            group="size"
            checked={!isOther.value && size.cpus === draft.cpus && size.memoryGib === draft.memoryGib}
            pick={() => {
              isOther.value = false;
              say(size);
            }}
            text={size.cpus === 1 ? "1 CPU" : `${size.cpus} CPUs`}
            small={`${size.memoryGib} GiB`}
          />
        ))}
        <Pick group="size" checked={isOther.value || !isListed} pick={() => (isOther.value = true)} text="Other" small="" />
      </Choice>
      {(isOther.value || !isListed) && (
        <div class="even gapped">
          <Count id="cpus" label="CPUs" value={draft.cpus} say={(cpus) => say({ cpus })} />
          <Count id="memory" label="Memory, GiB" value={draft.memoryGib} say={(memoryGib) => say({ memoryGib })} />
        </div>
      )}
      <div class="even gapped">
        <Count id="disk" label="Disk, GiB" value={draft.diskGib} say={(diskGib) => say({ diskGib })} fault={faults.get("disk")} />
        {pools.length > 1 && (
          <Field id="pool" label="In pool">
            <select id="pool" value={draft.pool} onChange={(event) => say({ pool: event.currentTarget.value })}>
              {pools.map(({ name, shared }) => (
                <option key={name} value={name}>
                  {name}, {shared ? "on all nodes" : "on one node"}
                </option>
              ))}
            </select>
          </Field>
        )}
        <Field id="network" label="Network" fault={faults.get("network")}>
          <select id="network" value={draft.network} onChange={(event) => say({ network: event.currentTarget.value })}>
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
            <select id="vdc" value={draft.vdc} onChange={(event) => say({ vdc: event.currentTarget.value })}>
              {vdcs.map(({ name: vdc }) => (
                <option key={vdc}>{vdc}</option>
              ))}
            </select>
          </Field>
        )}
      </div>
      <Machine draft={draft} say={say} fault={faults.get("machine")} />
      {draft.image !== "" && (
        <Field id="key" label="SSH key that may log in" fault={faults.get("key")}>
          <input
            id="key"
            autocomplete="off"
            placeholder="ssh-ed25519 AAAA… ada@laptop"
            value={draft.sshKey}
            onInput={(event) => say({ sshKey: event.currentTarget.value })}
          />
        </Field>
      )}
      <label class="acts">
        <input type="checkbox" checked={draft.recovers} onChange={(event) => say({ recovers: event.currentTarget.checked })} /> Run it again
        elsewhere if its node dies
      </label>
      {faults.has("other") && <Fault text={faults.get("other")} />}
    </>
  );
}

type PartProps = Pick<FieldsProps, "draft" | "say"> & { fault: string | undefined };

/** An installer and, for Windows, its drivers. */
function Cds({ draft, say, images, fault }: PartProps & { images: readonly string[] }): JSX.Element {
  const drives = ["Installs from the CD", "Second CD, such as drivers"];
  return (
    <div class="even gapped">
      {drives.map((label, i) => (
        <Field key={label} id={`cd${i}`} label={label} fault={i === 0 ? fault : undefined}>
          <select
            id={`cd${i}`}
            value={draft.cds[i] ?? ""}
            onChange={(event) => say({ cds: drives.map((_, k) => (k === i ? event.currentTarget.value : (draft.cds[k] ?? ""))) })}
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

function Machine({ draft, say, fault }: PartProps): JSX.Element {
  return (
    <div class="even gapped">
      <Field id="system" label="System">
        <select
          id="system"
          value={draft.isWindows ? "windows" : "other"}
          onChange={(event) => say(forSystem(draft, event.currentTarget.value === "windows"))}
        >
          <option value="other">Linux and others</option>
          <option value="windows">Windows</option>
        </select>
      </Field>
      <Field id="firmware" label="Starts with" fault={fault}>
        <select
          id="firmware"
          value={draft.firmware}
          onChange={(event) => say({ firmware: event.currentTarget.value as Draft["firmware"] })}
        >
          {Object.entries(FIRMWARES).map(([firmware, text]) => (
            <option key={firmware} value={firmware}>
              {text}
            </option>
          ))}
        </select>
      </Field>
      <label class="acts">
        <input type="checkbox" checked={draft.tpm} onChange={(event) => say({ tpm: event.currentTarget.checked })} /> TPM 2.0
      </label>
    </div>
  );
}

function Choice({ label, fault, children }: Omit<FieldProps, "id">): JSX.Element {
  return (
    <fieldset class="field">
      <legend class="small">{label}</legend>
      <div class="pick even">{children}</div>
      <Fault text={fault} />
    </fieldset>
  );
}

function Pick({
  group,
  checked,
  pick,
  text,
  small,
}: {
  group: string;
  checked: boolean;
  pick: () => void;
  text: string;
  small: string;
}): JSX.Element {
  return (
    <label>
      <input type="radio" name={group} checked={checked} onChange={pick} />
      <span>{text}</span>
      {small !== "" && <small class="small">{small}</small>}
    </label>
  );
}

function Count({
  id,
  label,
  value,
  say,
  fault,
}: {
  id: string;
  label: string;
  value: number;
  say: (value: number) => void;
  fault?: string | undefined;
}): JSX.Element {
  // What is typed stays as it is: "0." and an empty field are on their way to a number.
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    if (input.current !== null && (input.current.valueAsNumber || 0) !== value) input.current.valueAsNumber = value;
  }, [value]);
  return (
    <Field id={id} label={label} fault={fault}>
      <input ref={input} id={id} type="number" min="0" step="any" onInput={(event) => say(event.currentTarget.valueAsNumber || 0)} />
    </Field>
  );
}

function Outcome({ name, answer }: { name: string; answer: Answer }): JSX.Element {
  const vm = answer.plan?.vms[0];
  const notes = [...(vm?.warnings ?? []), ...(answer.plan?.warnings ?? []), ...(answer.plan?.unknown ?? [])];
  return (
    <div class="stack" aria-live="polite">
      <h2>What would happen</h2>
      {name === "" && <p class="soft">Give it a name, and its place is planned here.</p>}
      {name !== "" && answer.refusal !== null && (
        <State shape="bad">{answer.refusal.fields.length > 0 ? "Nothing yet: see the form." : answer.refusal.message}</State>
      )}
      {name !== "" && answer.refusal === null && vm === undefined && <Ghost lines={1} />}
      {vm !== undefined && vm.node !== "" && <State shape="go">Runs on {vm.node}</State>}
      {vm !== undefined && vm.node === "" && (
        <State shape="wait">Waits: {vm.pendingReasons.map(({ detail }) => detail).join("; ") || "no node takes it now"}</State>
      )}
      {notes.map((text) => (
        <p key={text} class="soft">
          {text}
        </p>
      ))}
    </div>
  );
}

function SameAsText({ draft }: { draft: Draft }): JSX.Element {
  const definition = definitionOf(draft);
  const yaml = useSignal("");
  useEffect(() => void import("../definition.ts").then(({ definitionYaml }) => (yaml.value = definitionYaml(definition))), [draft]);
  const tab = openTab(TABS);
  const text =
    tab === "yaml" ? yaml.value : tab === "command" ? commandOf(yaml.value) : curl("POST", "/vms", { definitions: [definition] });
  return (
    <div class="stack">
      <Tabs label="The same as text" tabs={TABS} />
      {yaml.value === "" ? <Ghost /> : <Code text={text} />}
      <p class="soft">All three say the same as the form, and follow it.</p>
    </div>
  );
}
