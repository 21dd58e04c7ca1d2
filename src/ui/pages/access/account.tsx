/** The current user's own password, second factor, API tokens and sessions. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { GetUserResponse__Output, User__Output } from "../../../gen/roost/v1/user.ts";
import { isRoot } from "../../../model/access/user.ts";
import { ApiError, send } from "../../client/api.ts";
import { caller, useLoader } from "../../client/store.ts";
import { ErrorMessage, Skeleton } from "../../components/basics.tsx";
import { FormButton, openForm } from "../../components/form/button.tsx";
import { useSubmit } from "../../components/form/use-submit.tsx";
import { Table, Timestamp } from "../../components/table.tsx";
import { formatRoles } from "../../format/roles.ts";
import { formatTime } from "../../format/text.ts";
import { TwoFactor } from "./two-factor.tsx";

/** Returns `user: null` for root on a node, and for everyone before the cluster has users. */
async function loadUser(name: string): Promise<GetUserResponse__Output> {
  if (isRoot(name)) return { user: null };
  return await send<GetUserResponse__Output>("GET", `/users/${encodeURIComponent(name)}`).catch((error: unknown) => {
    if (error instanceof ApiError && error.status === 404) return { user: null };
    throw error;
  });
}

export function Account(): JSX.Element {
  const { name = "", grants = null, expiresAtMs = 0 } = caller.value ?? {};
  // Users with roles in single vdcs get no events about themselves, so the page also reloads after its own changes.
  const changes = useSignal(0);
  const latest = useSignal<GetUserResponse__Output | null>(null);
  const key = `${name} ${changes.value} ${openForm.value === null}`;
  const { error } = useLoader(key, ["user"], async () => (latest.value = await loadUser(name))).value;
  const user = latest.value?.user;
  return (
    <>
      <div>
        <h1>Account settings</h1>
        <p class="soft">
          You are logged in as {name} ({formatRoles(grants)}) until {formatTime(expiresAtMs)}.
        </p>
      </div>
      {user === undefined && (error === null ? <Skeleton /> : <ErrorMessage what="Could not load your account." error={error} />)}
      {user === null && (
        <p>
          {name} is not a user account, so it has no password or two-factor authentication. <a href="/users?add=user">Add a user</a> for
          yourself so that you can log in without a terminal.
        </p>
      )}
      {user && (
        <>
          {user.source === "local" && <Password user={user} />}
          {(user.hasPassword || user.source === "directory") && <TwoFactor user={user} onChange={() => changes.value++} />}
          <Tokens user={user} />
          <Sessions />
        </>
      )}
    </>
  );
}

function Password({ user }: { user: User__Output }): JSX.Element {
  return (
    <section class="stack">
      <h2>Password</h2>
      {!user.hasPassword && <p>You do not have a password yet. Ask an admin to set one.</p>}
      <div class="acts">
        <FormButton reads={user.hasPassword} role="admin" form={(forms) => forms.setPassword(user)}>
          {user.hasPassword ? "Change password" : "Set password"}
        </FormButton>
      </div>
    </section>
  );
}

function Tokens({ user }: { user: User__Output }): JSX.Element {
  return (
    <section class="stack">
      <h2>API tokens</h2>
      <p>Scripts use an API token to access the cluster with your permissions.</p>
      <Table
        rows={user.tokens}
        rowKey={({ name }) => name}
        columns={[
          ["Name", ({ name }) => name],
          ["Roles", ({ grants }) => formatRoles(grants), "lo"],
          ["Expires", ({ expiresAtMs }) => <Timestamp ms={expiresAtMs} />],
        ]}
        actions={({ name }) => (
          <FormButton reads form={(forms) => ({ ...forms.revokeAccess(user), typed: { what: name } })}>
            Revoke<span class="hear"> token {name}</span>
          </FormButton>
        )}
      />
      <div class="acts">
        <FormButton reads form={(forms) => forms.createToken(user)}>
          Create API token
        </FormButton>
      </div>
    </section>
  );
}

function Sessions(): JSX.Element {
  const { run, refused } = useSubmit();
  const logOut = async (): Promise<void> => {
    if (await run({ failed: "Could not log you out.", done: null }, () => send("POST", "/logout", {}))) location.reload();
  };
  return (
    <section class="stack">
      <h2>Sessions</h2>
      <p>End your sessions in every browser and terminal, including this one. Certificates and API tokens stay valid.</p>
      {refused}
      <div class="acts">
        <button type="button" onClick={() => void logOut()}>
          Log out everywhere
        </button>
      </div>
    </section>
  );
}
