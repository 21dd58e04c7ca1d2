/** Forms that restore, test and attach backups. */
import type { Backup__Output } from "../../gen/roost/v1/backup.ts";
import { withNewestBackup } from "../client/newest-backup.ts";
import { getVdcName, type Vm, vmsByName } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatTime } from "../format/text.ts";
import { choices, confirmForm, form, type Form, post } from "./form.ts";
import { parsePairTexts, splitPairs } from "./pairs.ts";
import { splitList } from "../../base/text/option-values.ts";

/** @param mode `back`: replaces the VM, or creates it again if it was deleted. `copy`: creates another VM. */
export function restoreBackup(backup: Backup__Output, mode: "back" | "copy"): Form {
  const { vm } = backup;
  const replace = mode === "back" && vmsByName.value.has(vm);
  const power = {
    stopped: replace ? "Start it only if it was running" : "Leave it stopped",
    start: "Start it when all data is restored",
    live: "Start it now (live restore)",
  };
  const time = formatTime(backup.createdAtMs);
  return form({
    title: mode === "copy" ? `Start a copy of ${vm}` : `Restore ${vm}`,
    about: replace
      ? `Returns ${vm} to its state of ${time}. If it is running, it is restarted once the data is copied. What is replaced goes to the trash.`
      : `Creates a VM from the backup of ${time}.`,
    verb: "Restore backup",
    isFinal: true,
    fields: {
      name: { label: "VM name", value: mode === "copy" ? `${vm}-restored` : "", isNeeded: true, isShown: () => mode === "copy" },
      power: { label: "After the restore", options: power, value: mode === "copy" ? "start" : "stopped" },
      disks: { label: "Only these disks", placeholder: "vdb", flags: ["disk"], isShown: () => replace },
      force: { label: "Force stop a running VM instead of shutting it down", isCheckbox: true, isShown: ({ disks }) => disks !== "" },
      pool: { label: "Pool", picks: "pools", placeholder: "As in the backup" },
      node: { label: "Node", picks: "nodes", placeholder: "Automatic" },
      networks: { label: "Network mapping", placeholder: "old=new", flags: ["map-network"], faults: /^network_map|^nics/ },
      skipMissing: { label: "Leave out disks that are not in the backup", isCheckbox: true },
    },
    advanced: ["disks", "force", "pool", "node", "networks", "skipMissing"],
    call: ({ name, power, disks, force, pool, node, networks, skipMissing }) =>
      post(`/backups/${backup.id}/restore`, {
        name,
        replace,
        start: power === "start",
        live: power === "live",
        disks: splitList(disks),
        force: force === "true",
        pool,
        node,
        networkMap: parsePairTexts("networks", splitPairs(networks)),
        skipMissing: skipMissing === "true",
      }),
    command: ({ name, power, disks, force, pool, node, networks, skipMissing }) =>
      formatCommand(["restore", vm], {
        backup: backup.id,
        name: name || false,
        start: power === "start",
        live: power === "live",
        disk: splitList(disks),
        force: force === "true",
        pool: pool || false,
        node: node || false,
        mapNetwork: splitPairs(networks),
        skipMissing: skipMissing === "true",
      }),
  });
}

export function restoreNewestBackup(vm: string): Promise<Form> {
  return withNewestBackup(vm, (backup) => restoreBackup(backup, "back"));
}

export function testBackup(backup: Backup__Output): Form {
  return form({
    title: `Test the backup of ${backup.vm}`,
    about: "Boots a temporary copy without a network, records whether it comes up, and deletes it.",
    verb: "Test backup",
    fields: {
      pattern: {
        label: "Console text",
        help: "Text that the guest prints on its serial console once it has booted. By default, a guest agent or a login prompt passes the test",
        isWide: true,
      },
    },
    call: ({ pattern }) => post(`/backups/${backup.id}/test`, { pattern }),
    command: ({ pattern }) => formatCommand(["backup", "test", backup.id], { pattern: pattern || false }),
  });
}

export function attachBackup(backup: Backup__Output): Form {
  const names = [...vmsByName.value.values()].filter((vm) => backup.foreign || getVdcName(vm) === backup.vdc).map(({ name }) => name);
  // A tenant can give their VM the name of one that another cluster has backed up.
  const namesake = vmsByName.value.get(backup.vm);
  const isOriginal = namesake !== undefined && getVdcName(namesake) === backup.vdc;
  return form({
    title: `Attach the backup of ${backup.vm}`,
    about: "Attaches one of its disks read-only, so that you can copy single files. It stays attached until the VM stops.",
    verb: "Attach disk",
    fields: {
      vm: { label: "Attach to", options: choices(names), ...(isOriginal && { value: backup.vm }), isNeeded: true },
      disk: { label: "Disk", placeholder: "The first disk" },
    },
    call: ({ vm, disk }) => post(`/backups/${backup.id}/attach`, { vm, disk }),
    command: ({ vm, disk }) => formatCommand(["backup", "attach", backup.id, ...splitList(disk)], { vm }),
    redirectTo: ({ vm }) => `/vms/${encodeURIComponent(vm)}`,
  });
}

export function detachBackups({ id, name }: Vm): Form {
  const call = post(`/vms/${id}/detach-backup`);
  return confirmForm(`Detach backups from ${name}`, "Unmount them in the guest first.", call, ["backup", "detach", name]);
}

export function resumeRestore({ id, name }: Vm): Form {
  const call = post(`/vms/${id}/resume-restore`);
  const about = "Fetches the remaining data from the backup now. What the guest has written is kept.";
  return confirmForm(`Resume the restore of ${name}`, about, call, ["restore", name], { resume: true });
}
