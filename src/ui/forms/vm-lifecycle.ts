/** Forms that start, stop, move and delete a VM. */
import type { TrashedVm__Output } from "../../gen/roost/v1/vm.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { freeMemoryMib } from "../view-models/sizes.ts";
import { nodes, type Vm } from "../client/store.ts";
import { formatNames, formatFree } from "../format/text.ts";
import { form, type Form, confirmForm } from "./form.ts";

function post({ id }: Vm, verb: string, body: object = {}) {
  return { method: "POST", path: `/vms/${id}/${verb}`, body };
}

export function startVm(vm: Vm): Form {
  return confirmForm(`Start ${vm.name}`, "The scheduler chooses its node.", post(vm, "start"), ["vm", "start", vm.name]);
}

export function unpauseVm(vm: Vm): Form {
  return confirmForm(`Let ${vm.name} continue`, "Its guest goes on where it was paused.", post(vm, "unpause"), ["vm", "unpause", vm.name]);
}

export function stopVm(vm: Vm): Form {
  return confirmForm(`Stop ${vm.name}`, "Its guest is asked to shut down.", post(vm, "shutdown"), ["vm", "shutdown", vm.name]);
}

const FORCE_WARNING = "Its guest is not asked, and loses what it has not written yet.";

export function forceStopVm(vm: Vm): Form {
  const call = post(vm, "shutdown", { force: true });
  return { ...confirmForm(`Turn ${vm.name} off at once`, FORCE_WARNING, call, ["vm", "force-shutdown", vm.name]), isFinal: true };
}

export function resetVm(vm: Vm): Form {
  return {
    ...confirmForm(`Reset ${vm.name}`, FORCE_WARNING, post(vm, "restart", { force: true }), ["vm", "force-restart", vm.name]),
    isFinal: true,
  };
}

export function migrateVm(vm: Vm): Form {
  const isOff = vm.state === "stopped";
  const others = nodes.value
    .filter(({ name, state, witness }) => name !== vm.node && state === "ready" && !witness)
    .toSorted((a, b) => freeMemoryMib(b) - freeMemoryMib(a));
  const options = {
    ...(isOff ? {} : { "": "the node that the scheduler chooses" }),
    ...Object.fromEntries(others.map((node) => [node.name, `${node.name}, ${formatFree(freeMemoryMib(node))} free`])),
  };
  return form({
    title: `Move ${vm.name}`,
    about: isOff ? "It is off. Its next start is on that node." : "It goes on running while it moves.",
    verb: `Move ${vm.name}`,
    fields: {
      node: { label: "To", options, ...(isOff ? {} : { value: "" }), isWide: true },
      wish: {
        label: "If a policy prefers other nodes",
        options: { keep: "it does not move", force: "it moves anyway, even if a deleted disk file is then lost" },
        isWide: true,
      },
    },
    call: ({ node, wish }) => post(vm, "migrate", { node, force: wish === "force" }),
    command: ({ node, wish }) => formatCommand(["vm", "migrate", vm.name], { node: node || false, force: wish === "force" }),
  });
}

export function abortMigration(vm: Vm): Form {
  const words = ["vm", "migrate", vm.name, "--abort"];
  return confirmForm(`Give up the move of ${vm.name}`, "It goes on where it is.", post(vm, "abort-migration"), words);
}

export function deleteVm(vm: Vm): Form {
  return form({
    title: `Delete ${vm.name}`,
    about: "From the trash you can bring it back, for as long as the cluster keeps it there.",
    verb: `Delete ${vm.name}`,
    isFinal: true,
    fields: { disks: { label: "Its disks", options: { trash: "go into the trash", now: "are deleted for good" }, isWide: true } },
    call: ({ disks }) => ({ method: "DELETE", path: `/vms/${vm.id}${disks === "now" ? "?now=true" : ""}` }),
    command: ({ disks }) => formatCommand(["vm", "delete", vm.name], { now: disks === "now" }),
    redirectTo: () => "/vms",
  });
}

export function undeleteVm(vm: TrashedVm__Output): Form {
  return form({
    title: `Bring ${vm.name} back`,
    about: "It comes back with its disks, and is off.",
    verb: "Bring it back",
    fields: { name: { label: "Name", value: vm.name, isNeeded: true } },
    call: ({ name }) => ({ method: "POST", path: `/trash/${vm.id}/undelete`, body: { name } }),
    command: ({ name }) => formatCommand(["vm", "undelete", vm.id], { name }),
    redirectTo: ({ name }) => `/vms?q=${encodeURIComponent(name)}`,
  });
}

/** It names each VM, so that none is deleted that came into the trash after somebody has looked. */
export function emptyTrash(vms: readonly TrashedVm__Output[]): Form {
  const ids = vms.map(({ id }) => id);
  const title = `Delete ${formatNames(vms.map(({ name }) => name))} for good`;
  const about = "The disks are deleted, and nothing brings them back. They may be the only copy of their data.";
  return {
    ...confirmForm(title, about, { method: "POST", path: "/trash/empty", body: { vms: ids } }, ["trash", "empty", ...ids]),
    isFinal: true,
  };
}
