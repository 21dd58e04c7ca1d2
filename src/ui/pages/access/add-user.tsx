/** Adds a user with a role and a password, and ends with the message to send them. In a cluster without users it also creates the admin's own account. */
import { type Signal, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { ListVdcsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import type { GetCallerResponse__Output, Grants } from "../../../gen/roost/v1/user.ts";
import { isRoot } from "../../../model/access/user.ts";
import { send } from "../../client/api.ts";
import { getVdcName, hasRole, listOwnVdcs, useQuery, vms } from "../../client/store.ts";
import { Code, ErrorMessage, Prose, Skeleton } from "../../components/basics.tsx";
import { Field, TextField } from "../../components/form/fields.tsx";
import { ROLE_LABELS } from "../../format/roles.ts";
import { buildInvitation, generatePassword } from "../../view-models/invitation.ts";
import { holdOpen, RELEASE } from "../../components/form/hold-open.ts";
import { RepeatedInput } from "../../components/form/repeated-input.tsx";
import { useSubmit } from "../../components/form/use-submit.tsx";

const DEFAULT_ROLE = "operator";

/** Marks a VM among the scopes. No vdc has a slash in its name. */
const VM_PREFIX = "vm/";

function toGrants(role: string, scope: string): Grants {
  if (scope.startsWith(VM_PREFIX)) return { vms: { [scope.slice(VM_PREFIX.length)]: role } };
  return scope === "" ? { role } : { vdcs: { [scope]: role } };
}

interface Created {
  /** The admin's own new account; empty if they had one. */
  ownName: string;
  /** Null if the admin only created their own account. */
  user: { name: string; password: string } | null;
}

export function AddUserDialog({ onClose }: { onClose: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const created = useSignal<Created | null>(null);
  const isBusy = useSignal(false);
  // The users and the voters may have changed since the page loaded.
  const { value: current, error } = useQuery<GetCallerResponse__Output>("/caller", []).value;
  const closeButton = (
    <button type="button" onClick={() => dialog.current?.close(created.value === null ? "" : RELEASE)}>
      {created.value === null ? "Cancel" : "Done"}
    </button>
  );
  const renderStep = (): JSX.Element => {
    if (current === null) return error === null ? <Skeleton /> : <ErrorMessage what="Could not check your session." error={error} />;
    if (created.value !== null) return <Invitation {...created.value} caller={current} closeButton={closeButton} />;
    return <UserForm caller={current} isBusy={isBusy} onCreated={(result) => (created.value = result)} closeButton={closeButton} />;
  };
  return (
    <dialog ref={dialog} aria-labelledby="add-user-title" {...holdOpen(() => isBusy.value || created.value !== null, onClose)}>
      <div class="stack">
        <h2 id="add-user-title">Add user</h2>
        {renderStep()}
      </div>
    </dialog>
  );
}

interface StepProps {
  caller: GetCallerResponse__Output;
  closeButton: JSX.Element;
}

interface UserFormProps extends StepProps {
  /** The request is in flight. */
  isBusy: Signal<boolean>;
  onCreated: (created: Created) => void;
}

function UserForm({ caller: self, isBusy, onCreated, closeButton }: UserFormProps): JSX.Element {
  const ownName = useSignal(isRoot(self.name) ? "" : self.name);
  const ownPassword = useSignal("");
  const isOwnCreated = useSignal(false);
  const name = useSignal("");
  const role = useSignal(DEFAULT_ROLE);
  const isClusterAdmin = hasRole("admin", null);
  const vdc = useSignal(isClusterAdmin ? "" : (listOwnVdcs("admin")[0] ?? ""));
  const vdcs = useQuery<ListVdcsResponse__Output>("/vdcs", ["vdc"]).value.value?.vdcs.filter((one) => hasRole("admin", one.name)) ?? [];
  const { run, error, bindForm } = useSubmit();
  const needsOwnAccount = !self.hasUsers && !isOwnCreated.value;
  useLayoutEffect(() => document.getElementById(needsOwnAccount ? "own-name" : "form-name")?.focus(), []);

  const chooseRole = (chosen: string): void => {
    role.value = chosen;
    // The user role is never for the entire cluster, and no other is for a VM.
    if (chosen === "user" ? vdc.value === "" : vdc.value.startsWith(VM_PREFIX)) vdc.value = vdcs[0]?.name ?? "";
  };
  const createUsers = async (): Promise<void> => {
    if (needsOwnAccount) {
      await send("POST", "/users", { name: ownName.value.trim(), grants: { role: "admin" }, password: ownPassword.value });
      isOwnCreated.value = true;
    }
    const user = name.value.trim() === "" ? null : { name: name.value.trim(), password: generatePassword() };
    if (user !== null) await send("POST", "/users", { ...user, grants: toGrants(role.value, vdc.value) });
    onCreated({ ownName: isOwnCreated.value ? ownName.value.trim() : "", user });
  };
  const submit = async (): Promise<void> => {
    isBusy.value = true;
    await run({ failed: "Could not add the user.", done: `Added user ${name.value.trim() || ownName.value.trim()}.` }, createUsers);
    isBusy.value = false;
  };
  /** That of the ids of the fields that were sent last. */
  const prefix = needsOwnAccount ? "own" : "form";
  const violations = error?.reason === "EXISTS" ? [{ field: "name", message: error.message }] : (error?.fields ?? []);
  const fieldProps = (id: string): { id: string; error: string | undefined } => ({
    id,
    error: violations.find(({ field }) => `${prefix}-${field}` === id)?.message,
  });
  const isAtField = violations.some(({ field }) => field === "name" || (needsOwnAccount && field === "password"));
  return (
    <form class="stack" {...bindForm(null, submit)}>
      {needsOwnAccount && (
        <>
          <p class="soft">The first user must be an admin, so this also creates your own account.</p>
          <div class="even gapped">
            <div class="field wide">
              <TextField {...fieldProps("own-name")} label="Your username" autocomplete="username" required value={ownName} />
            </div>
            <TextField
              {...fieldProps("own-password")}
              label="Your password"
              isSecret
              autocomplete="new-password"
              required
              value={ownPassword}
            />
            <RepeatedInput id="own-password" expected={ownPassword.value} />
          </div>
        </>
      )}
      {isOwnCreated.value && <p class="soft">Your admin account {ownName.value} was created.</p>}
      <TextField
        {...fieldProps("form-name")}
        label={self.hasUsers ? "Username" : "Colleague's username (optional)"}
        // Without a name, a role or scope that was chosen would be lost.
        required={self.hasUsers || role.value !== DEFAULT_ROLE || vdc.value !== ""}
        value={name}
      />
      <div class="even gapped">
        <Field id="form-role" label={self.hasUsers ? "Role" : "Colleague's role"}>
          <select id="form-role" value={role.value} onChange={(event) => chooseRole(event.currentTarget.value)}>
            {Object.entries(ROLE_LABELS).map(([key, label]) => (
              <option key={key} value={key}>
                {label}
              </option>
            ))}
          </select>
        </Field>
        <Field id="form-vdc" label="Scope">
          <select id="form-vdc" value={vdc.value} onChange={(event) => (vdc.value = event.currentTarget.value)}>
            {role.value !== "user" && isClusterAdmin && <option value="">Entire cluster</option>}
            {vdcs.map((one) => (
              <option key={one.name} value={one.name}>
                Only in vdc {one.name}
              </option>
            ))}
            {role.value === "user" &&
              [...vms.value.values()]
                .filter((vm) => hasRole("admin", getVdcName(vm)))
                .map(({ name: vm }) => (
                  <option key={VM_PREFIX + vm} value={VM_PREFIX + vm}>
                    Only VM {vm}
                  </option>
                ))}
          </select>
        </Field>
      </div>
      <p class="small">roost generates a password and shows the login details for you to send to the user.</p>
      {!isAtField && <ErrorMessage what="Could not add the user." error={error} />}
      <div class="acts">
        <button class="main">Add user</button>
        {closeButton}
      </div>
    </form>
  );
}

function Invitation({ ownName, user, caller: { clusterName, endpoints, caFingerprint }, closeButton }: StepProps & Created): JSX.Element {
  const voters = endpoints.filter(({ voter }) => voter).map(({ address }) => address);
  const facts = { clusterName, origin: location.origin, voters, caFingerprint };
  const invitation = user && buildInvitation({ ...facts, user: user.name, password: user.password });
  return (
    <>
      <div class="stack" role="status">
        {ownName !== "" && <p>Your admin account {ownName} is ready. Use it the next time you log in.</p>}
        {user !== null && <p>Send these login details to {user.name} over a private channel. The password is shown only once.</p>}
      </div>
      {invitation?.isLocalOnly === true && (
        <p class="note">
          <Prose text="This cluster has only loopback addresses, so other machines cannot reach it. Give a node a reachable address with `roost node set NODE --address IP`, or use an SSH tunnel" />
        </p>
      )}
      {invitation !== null && <Code text={invitation.text} />}
      <div class="acts">{closeButton}</div>
    </>
  );
}
