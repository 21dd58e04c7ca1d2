/** Forms that start, stop, migrate and delete a VM. */
import { invalid } from "../../base/errors.ts";
import { formatCount } from "../../base/text/words.ts";
import type { TrashedVm__Output } from "../../gen/roost/v1/vm.ts";
import {
  countTrash,
  filterTrash,
  formatTrash,
  isExpiring,
  toEmptyTrashRequest,
  type TrashContents,
} from "../../model/retention/trash-contents.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { freeMemoryMib } from "../view-models/sizes.ts";
import { nodes, type Vm } from "../client/store.ts";
import { formatNames, formatFree } from "../format/text.ts";
import { confirmForm, finalForm, form, type Form, post } from "./form.ts";

export function startVm(vm: Vm): Form {
  return confirmForm(`Start ${vm.name}`, "The scheduler chooses a node for it.", post(`/vms/${vm.id}/start`), ["vm", "start", vm.name]);
}

export function migrateVm(vm: Vm): Form {
  const isOff = vm.state === "stopped";
  const others = nodes.value
    .filter(({ name, state, witness }) => name !== vm.node && state === "ready" && !witness)
    .toSorted((a, b) => freeMemoryMib(b) - freeMemoryMib(a));
  const options = {
    ...(isOff ? {} : { "": "Automatic" }),
    ...Object.fromEntries(others.map((node) => [node.name, `${node.name} (${formatFree(freeMemoryMib(node))} free)`])),
  };
  return form({
    title: `Migrate ${vm.name}`,
    about: isOff
      ? "The VM is stopped. The next time it starts, it will run on the target node. Any local disks are copied there first."
      : "The VM keeps running during a live migration. Any local disks are copied to the target node.",
    fields: {
      node: { label: "Target node", options, ...(isOff ? {} : { value: "" }), isWide: true },
      force: { label: "Force", value: "false", isCheckbox: true, help: "Overrides placement preferences" },
    },
    call: ({ node, force }) => post(`/vms/${vm.id}/migrate`, { node, force: force === "true" }),
    command: ({ node, force }) => formatCommand(["vm", "migrate", vm.name], { node: node || false, force: force === "true" }),
  });
}

export function abortMigration(vm: Vm): Form {
  const words = ["vm", "migrate", vm.name];
  return confirmForm(
    `Cancel migration of ${vm.name}`,
    "The VM keeps running on its current node.",
    post(`/vms/${vm.id}/abort-migration`),
    words,
    { abort: true },
  );
}

export function deleteVm(vm: Vm): Form {
  const trash = vm.instance === null && { trash: "Move to the trash", keep: "Delete the VM, but keep its volumes and TPM state" };
  const saves =
    (vm.nextDefinition ?? vm.definition)?.disks.map(({ target, save }) => save && `Disk ${target} is first saved to ${save}. `) ?? [];
  return form({
    title: `Delete ${vm.name}`,
    about: trash
      ? `${saves.join("")}You can restore a VM from the trash until its retention period expires.`
      : "Its instance and disk in the cloud are deleted.",
    isFinal: true,
    fields: { disks: { label: "VM and disks", options: { ...trash, now: "Delete permanently" }, isWide: true } },
    call: ({ disks }) => ({ method: "DELETE", path: `/vms/${vm.id}${{ now: "?now=true", keep: "?keepVolumes=true" }[disks] ?? ""}` }),
    command: ({ disks }) => formatCommand(["vm", "delete", vm.name], { now: disks === "now", keepVolumes: disks === "keep" }),
    redirectTo: () => "/vms",
  });
}

export function undeleteVm(vm: TrashedVm__Output): Form {
  return form({
    title: `Restore ${vm.name}`,
    about: "The VM is restored with its disks, in the stopped state.",
    verb: "Restore VM",
    fields: { name: { label: "Name", value: vm.name, isNeeded: true } },
    call: ({ name }) => post(`/trash/${vm.id}/undelete`, { name }),
    command: ({ name }) => formatCommand(["vm", "undelete", vm.id], { name }),
    redirectTo: ({ name }) => `/vms?q=${encodeURIComponent(name)}`,
  });
}

export function purgeVms(vms: readonly TrashedVm__Output[]): Form {
  const ids = vms.map(({ id }) => id);
  const title = `Permanently delete ${formatNames(vms.map(({ name }) => name))}`;
  const about = "This deletes the disks and all their data. It cannot be undone.";
  return finalForm(title, about, post("/trash/empty", { vms: ids }), ["trash", "delete", ...ids]);
}

/** @param all what the user may delete */
export function emptyTrash(all: TrashContents): Form {
  const due = filterTrash(all, isExpiring);
  if (countTrash(due) === 0) throw invalid("", "the trash has nothing that expires");
  const held = countTrash(all) - countTrash(due);
  const kept = held === 0 ? "" : ` It keeps ${formatCount(held, "item")} that may hold newer data.`;
  const about = `This permanently deletes ${formatTrash(due)}. It cannot be undone.${kept}`;
  return finalForm("Empty trash", about, post("/trash/empty", toEmptyTrashRequest(due)), ["trash", "empty"]);
}
