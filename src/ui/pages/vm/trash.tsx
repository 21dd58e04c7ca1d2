/** VMs that were deleted, and can still be brought back. */
import type { JSX } from "preact";
import type { ListTrashResponse__Output } from "../../../gen/roost/v1/vm.ts";
import { FormButton, DeleteButton } from "../../components/form/button.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { useQuery } from "../../client/store.ts";
import { formatSize, pluralize, formatAge } from "../../format/text.ts";

export function Trash(): JSX.Element {
  const { value, error } = useQuery<ListTrashResponse__Output>("/trash", ["vm", "volume", "task"]).value;
  return (
    <>
      <div class="head">
        <div>
          <h1>
            {value === null
              ? "Trash"
              : value.vms.length === 0
                ? "The trash is empty."
                : `${pluralize(value.vms.length, "VM")} can be brought back.`}
          </h1>
          <p class="soft">
            Deleted VMs stay here for a while. Single disks that were removed are <a href="/volumes?q=trash">among the volumes</a>.
          </p>
        </div>
        {value !== null && value.vms.length > 1 && <FormButton form={(forms) => forms.emptyTrash(value.vms)}>Empty the trash</FormButton>}
      </div>
      <Table
        rows={value?.vms}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ name, deletedBy }) => [name, deletedBy]}
        columns={[
          ["Name", ({ name }) => name],
          ["Deleted", ({ deletedAtMs }) => <Timestamp ms={deletedAtMs} />, "lo"],
          ["By", ({ deletedBy }) => deletedBy.replace(/^user:/, ""), "lo"],
          ["Disks", ({ sizeBytes }) => formatSize(sizeBytes), "n lo"],
          ["Kept for", ({ expiresAtMs }) => formatAge(expiresAtMs - Date.now()), "n"],
        ]}
        actions={(vm) => (
          <>
            <FormButton vdc={vm.vdc} form={(forms) => forms.undeleteVm(vm)}>
              Bring back
            </FormButton>
            <DeleteButton what={vm.name} vdc={vm.vdc} form={(forms) => forms.emptyTrash([vm])} />
          </>
        )}
      />
    </>
  );
}
