/** Virtual datacenters: what each has taken of its quota. */
import type { JSX } from "preact";
import type { ListVdcsResponse__Output, Vdc__Output, VdcAmounts__Output } from "../../gen/roost/v1/vdc.ts";
import { Ask, Deleting } from "../parts/ask.tsx";
import { Table } from "../parts/table.tsx";
import { useReading } from "../store.ts";
import { bytes, count, memory, names } from "../text.ts";

type Amount = keyof VdcAmounts__Output;

function isUsedUp({ quota, used }: Vdc__Output, key: Amount): boolean {
  return (used?.[key] ?? 0) >= (quota?.[key] ?? Infinity);
}

function taken(vdc: Vdc__Output, key: Amount, text: (amount: number) => string = String): JSX.Element {
  const most = vdc.quota?.[key] ?? null;
  return (
    <span class={isUsedUp(vdc, key) ? "st wait" : undefined}>
      {text(Number(vdc.used?.[key] ?? 0))}
      {most !== null && ` of ${text(Number(most))}`}
    </span>
  );
}

export function Vdcs(): JSX.Element {
  const { value, refusal } = useReading<ListVdcsResponse__Output>("/vdcs", ["vdc", "vm", "volume"]).value;
  const full = value?.vdcs.filter((vdc) => Object.keys(vdc.quota ?? {}).some((key) => isUsedUp(vdc, key as Amount))) ?? [];
  return (
    <>
      <div class="head">
        <div>
          <h1>
            {value === null
              ? "Vdcs"
              : full.length > 0
                ? `A quota of ${names(full.map(({ name }) => name))} is used up.`
                : `${count(value.vdcs.length, "virtual datacenter")}.`}
          </h1>
          <p class="soft">Each is a part of the VMs, with its own users and its own quota.</p>
        </div>
        <Ask kind="main" role="admin" form={(forms) => forms.setVdc(null)}>
          Make a vdc
        </Ask>
      </div>
      <Table
        rows={value?.vdcs}
        refusal={refusal}
        keyOf={({ name }) => name}
        textsOf={({ name, description }) => [name, description]}
        columns={[
          ["Name", ({ name }) => <a href={`/vms?q=vdc:${name}`}>{name}</a>],
          ["Whose", ({ description }) => description || "–", "lo text"],
          ["VMs", (vdc) => taken(vdc, "vms"), "n"],
          ["CPUs", (vdc) => taken(vdc, "cpus"), "n lo"],
          ["Memory", (vdc) => taken(vdc, "memoryMib", memory), "n"],
          ["Disks", (vdc) => taken(vdc, "diskBytes", bytes), "n lo"],
          ["Addresses", (vdc) => taken(vdc, "ips"), "n lo"],
        ]}
        actions={(vdc) => (
          <>
            <Ask role="admin" form={(forms) => forms.setVdc(vdc)}>
              Quota
            </Ask>
            {vdc.name !== "default" && <Deleting what={`vdc ${vdc.name}`} role="admin" form={(forms) => forms.deleteVdc(vdc)} />}
          </>
        )}
      />
    </>
  );
}
