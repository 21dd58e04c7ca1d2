/** VMs that were deleted, and can still be brought back. */
import type { JSX } from "preact";
import type { ListTrashResponse__Output } from "../../gen/roost/v1/vm.ts";
import { Ask, Deleting } from "../parts/ask.tsx";
import { Table, When } from "../parts/table.tsx";
import { useReading } from "../store.ts";
import { bytes, count, duration } from "../text.ts";

export function Trash(): JSX.Element {
  const { value, refusal } = useReading<ListTrashResponse__Output>("/trash", ["vm", "volume", "task"]).value;
  return (
    <>
      <div class="head">
        <div>
          <h1>
            {value === null
              ? "Trash"
              : value.vms.length === 0
                ? "The trash is empty."
                : `${count(value.vms.length, "VM")} can be brought back.`}
          </h1>
          <p class="soft">
            Deleted VMs stay here for a while. Single disks that were removed are <a href="/volumes?q=trash">among the volumes</a>.
          </p>
        </div>
        {value !== null && value.vms.length > 1 && <Ask form={(forms) => forms.emptyTrash(value.vms)}>Empty the trash</Ask>}
      </div>
      <Table
        rows={value?.vms}
        refusal={refusal}
        keyOf={({ id }) => id}
        textsOf={({ name, deletedBy }) => [name, deletedBy]}
        columns={[
          ["Name", ({ name }) => name],
          ["Deleted", ({ deletedAtMs }) => <When ms={deletedAtMs} />, "lo"],
          ["By", ({ deletedBy }) => deletedBy.replace(/^user:/, ""), "lo"],
          ["Disks", ({ sizeBytes }) => bytes(sizeBytes), "n lo"],
          ["Kept for", ({ expiresAtMs: keptUntilMs }) => duration(keptUntilMs - Date.now()), "n"],
        ]}
        actions={(vm) => (
          <>
            <Ask vdc={vm.vdc} form={(forms) => forms.undeleteVm(vm)}>
              Bring back
            </Ask>
            <Deleting what={vm.name} vdc={vm.vdc} form={(forms) => forms.emptyTrash([vm])} />
          </>
        )}
      />
    </>
  );
}
