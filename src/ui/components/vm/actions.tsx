/** The three buttons and the menu at the top of a VM's page. */
import type { JSX } from "preact";
import type { GetCallerResponse__Output } from "../../../gen/roost/v1/user.ts";
import { CLOUD_TRAITS } from "../../../model/cloud/cloud.ts";
import { canUseVm, getVdcName, hasRole, useQuery, type Vm } from "../../client/store.ts";
import { describeState, disabledReason, runVmAction, VM_BUTTONS, type VmActionSpec } from "../../view-models/vm-state.ts";
import { Action } from "../basics.tsx";
import { FormButton, type FormSelector } from "../form/button.tsx";
import type { Submitter } from "../form/use-submit.tsx";
import { Menu } from "../menu.tsx";
import { inDatacenter } from "../../client/datacenter.ts";

export function VmActions({ vm, run }: { vm: Vm; run: Submitter["run"] }): JSX.Element | null {
  const vdc = getVdcName(vm);
  const execRole = useQuery<GetCallerResponse__Output>("/caller", ["cluster"]).value.value?.execRole;
  if (!canUseVm(vm)) return null;
  const direct = (action: VmActionSpec, kind?: "main"): JSX.Element => (
    <Action
      kind={kind}
      vdc={vdc}
      uses={[VM_BUTTONS.protect, VM_BUTTONS.unprotect].some((one) => one === action) ? undefined : [vm]}
      blocked={disabledReason(vm, action)}
      onClick={() =>
        void run({ failed: `Could not ${action.name.toLowerCase()}.`, done: `“${action.name}” was accepted for ${vm.name}.` }, () =>
          runVmAction(vm, action),
        )
      }
    >
      {action.name}
    </Action>
  );
  const dialog = (text: string, blocked: string | null, form: FormSelector): JSX.Element => (
    <FormButton vdc={vdc} blocked={blocked} form={form}>
      {text}
    </FormButton>
  );
  const power = (text: string, blocked: string | null, form: FormSelector): JSX.Element => (
    <FormButton uses={[vm]} blocked={blocked} form={form}>
      {text}
    </FormButton>
  );
  const separator = hasRole("operator", vdc) && <hr />;
  const unlessIn = (...states: string[]): string | null => (states.includes(vm.state) ? null : describeState(vm));
  const execBlocked = explainExecRole(execRole, vdc) ?? unlessIn("running", "migrating");
  const hasBackupDisk = (state: string): boolean => vm.backupDisks.some((disk) => disk.state === state);
  const isOnHost = vm.instance === null;
  const isOn = vm.desired === "on" && vm.state !== "failed";
  return (
    <div class="acts">
      <Action
        kind={vm.state === "running" ? "main" : undefined}
        uses={[vm]}
        blocked={isOnHost ? null : "the VM is in a cloud"}
        onClick={() => openConsole(vm)}
      >
        Console
      </Action>
      {vm.state === "paused"
        ? direct(VM_BUTTONS.unpause, "main")
        : power("Restart", disabledReason(vm, VM_BUTTONS.restart), (forms) => forms.actionForm("vm", "RestartVm", vm))}
      {isOn
        ? power("Stop", disabledReason(vm, VM_BUTTONS.stop), (forms) => forms.actionForm("vm", "StopVm", vm))
        : direct(vm.state === "suspended" ? VM_BUTTONS.resume : VM_BUTTONS.start, "main")}
      <Menu label="More">
        {isOnHost && (
          <>
            {vm.state === "migrating" ? (
              <FormButton form={(forms) => forms.abortMigration(vm)}>Cancel migration</FormButton>
            ) : (
              <FormButton blocked={unlessIn("running", "paused", "stopped")} form={(forms) => forms.migrateVm(vm)}>
                Migrate
              </FormButton>
            )}
            {direct(VM_BUTTONS.pause)}
            {dialog("Suspend to disk", unlessIn("running"), (forms) => forms.actionForm("vm", "SuspendVm", vm))}
            {power("Force restart", disabledReason(vm, { action: "force-restart" }), (forms) =>
              forms.actionForm("vm", "RestartVm", vm, { force: true }),
            )}
          </>
        )}
        {power("Force stop", disabledReason(vm, { action: "force-shutdown" }), (forms) =>
          forms.actionForm("vm", "StopVm", vm, { force: true }),
        )}
        {separator}
        {dialog("Edit details", null, (forms) => forms.changeVm(vm))}
        {isOnHost && (
          <>
            {dialog("Run command", execBlocked, (forms) => forms.execGuest(vm))}
            {dialog("Copy file to guest", execBlocked, (forms) => forms.uploadGuestFile(vm))}
            {dialog("Copy file from guest", execBlocked, (forms) => forms.downloadGuestFile(vm))}
            {dialog("Set guest password", unlessIn("running"), (forms) => forms.setGuestPassword(vm))}
            {dialog("Update SSH keys", unlessIn("running"), (forms) => forms.changeGuestKey(vm))}
            {vm.definition?.firmware === "uefi-secure" &&
              dialog("Enroll certificates", unlessIn("stopped", "failed"), (forms) => forms.actionForm("vm", "EnrollCertificates", vm))}
            {dialog("Clone", null, (forms) => forms.cloneVm(vm))}
            {dialog("Create template", vm.state === "stopped" ? null : "stop the VM first", (forms) => forms.createTemplate(vm))}
            {dialog("Create image", null, (forms) => forms.captureImage(vm))}
            {dialog("Move disks", unlessIn("running", "paused", "stopped", "failed"), (forms) => forms.moveDisks(vm))}
            {dialog("Move to another vdc", null, (forms) => forms.moveVmToVdc(vm))}
          </>
        )}
        {vm.instance !== null && CLOUD_TRAITS[vm.instance.driver].hypervisor && (
          <FormButton role="admin" blocked={unlessIn("running", "stopped", "failed")} form={(forms) => forms.moveHome(vm)}>
            Move home
          </FormButton>
        )}
        {(vm.replica !== null || vm.holdReason !== "") &&
          dialog("Fail over", vm.replica?.syncedAtMs === 0 ? "its first sync is not complete" : null, (forms) => forms.failOverVm(vm))}
        {hasBackupDisk("restoring") && dialog("Resume restore", null, (forms) => forms.resumeRestore(vm))}
        {hasBackupDisk("attached") && dialog("Detach backups", null, (forms) => forms.detachBackups(vm))}
        {separator}
        {direct(vm.definition?.protected === true ? VM_BUTTONS.unprotect : VM_BUTTONS.protect)}
        {dialog("Delete", disabledReason(vm, { action: "delete" }), (forms) => forms.deleteVm(vm))}
      </Menu>
    </div>
  );
}

/** Why the setting `vm.execRole` keeps the user from running commands and copying files, or null. */
function explainExecRole(role: string | undefined, vdc: string): string | null {
  if (role === "none") return "it is turned off for this cluster";
  return role === "admin" && !hasRole("admin", vdc) ? "it requires the admin role" : null;
}

/** The window is named after the VM, so a second click reuses it. */
function openConsole({ id, name }: Vm): void {
  open(inDatacenter(`/console.html?vm=${encodeURIComponent(name)}`), `console-${id}`, "popup,width=980,height=640")?.focus();
}
