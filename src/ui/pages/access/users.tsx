/** The list of users, with their roles and credentials. */
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import type { GetProviderResponse__Output, ListUsersResponse__Output, User__Output } from "../../../gen/roost/v1/user.ts";
import { caller, hasRole, listOwnVdcs, useQuery } from "../../client/store.ts";
import { Action, DetailRow, DocsLink } from "../../components/basics.tsx";
import { FormButton } from "../../components/form/button.tsx";
import { Menu } from "../../components/menu.tsx";
import { Table } from "../../components/table.tsx";
import { formatRoles } from "../../format/roles.ts";
import { query, updateQuery } from "../../router.ts";
import { AddUserDialog } from "./add-user.tsx";
import { formatRoleRule } from "../../../model/access/role-rules.ts";

/** The cluster does not record which certificates it has issued, so they cannot be listed. */
function formatCredentials({ source, disabled, hasPassword, hasTotp, tokens }: User__Output): string {
  if (source === "") return "managed outside your vdcs";
  if (disabled) return "disabled in the directory";
  const all = [
    source === "directory" && "directory",
    source === "oidc" && "single sign-on",
    hasPassword && "password",
    hasTotp && "two-factor",
    tokens.length > 0 && formatCount(tokens.length, "API token"),
  ];
  return all.filter(Boolean).join(", ") || "–";
}

function checkLocal({ source }: User__Output): string | null {
  return source === "directory" || source === "oidc" ? "the identity provider manages this user" : null;
}

function UserActions({ user }: { user: User__Output }): JSX.Element {
  const permission = { role: "admin", vdc: listOwnVdcs("admin")[0] ?? null } as const;
  // The API hides the source of a user whom the caller cannot revoke.
  const mayRevoke = user.source !== "";
  const isOwn = user.name === caller.value?.name;
  const mayIssue = isOwn || (mayRevoke && Object.keys(user.grants?.vdcs ?? {}).every((vdc) => hasRole("admin", vdc)));
  return (
    <Menu label="Actions" subject={user.name}>
      <FormButton {...permission} blocked={checkLocal(user)} form={(forms) => forms.changeRoles(user)}>
        Edit roles
      </FormButton>
      {mayIssue && (
        <>
          <FormButton {...permission} blocked={checkLocal(user)} form={(forms) => forms.setPassword(user)}>
            Set password
          </FormButton>
          <FormButton {...permission} form={(forms) => forms.createToken(user)}>
            Create API token
          </FormButton>
        </>
      )}
      {mayRevoke && (
        <>
          <hr />
          {user.hasTotp && mayIssue && !isOwn && (
            <FormButton {...permission} form={(forms) => forms.resetTwoFactor(user)}>
              Reset two-factor authentication
            </FormButton>
          )}
          <FormButton {...permission} form={(forms) => forms.revokeAccess(user)}>
            Revoke credentials
          </FormButton>
          <FormButton {...permission} form={(forms) => forms.deleteUser(user)}>
            Delete user
          </FormButton>
        </>
      )}
    </Menu>
  );
}

function IdentityProvider(): JSX.Element | null {
  const { value } = useQuery<GetProviderResponse__Output>("/identity-provider", ["provider"]).value;
  if (value === null) return null;
  const { provider } = value;
  const directory = provider?.directory ?? null;
  return (
    <section class="stack">
      <h2>Identity provider</h2>
      {provider === null ? (
        <p class="soft">
          People can log in with their Active Directory or LDAP password. <DocsLink page="how-to/ldap" />
        </p>
      ) : (
        <dl>
          <DetailRow
            name={directory === null ? "OpenID Connect" : directory.activeDirectory ? "Active Directory" : "LDAP directory"}
            value={directory?.urls.join(", ") ?? provider.issuer}
          />
          <DetailRow name="Role mappings" value={provider.rules.map(formatRoleRule).join(", ")} />
        </dl>
      )}
      <div class="acts">
        {(provider === null || directory !== null) && (
          <FormButton role="admin" form={(forms) => forms.setDirectory(provider)}>
            {provider === null ? "Connect directory" : "Edit directory"}
          </FormButton>
        )}
        {directory !== null && (
          <FormButton role="admin" form={(forms) => forms.deleteDirectory()}>
            Disconnect directory
          </FormButton>
        )}
      </div>
    </section>
  );
}

export function Users(): JSX.Element {
  const { value, error } = useQuery<ListUsersResponse__Output>("/users", ["user"]).value;
  const isEmpty = value?.users.length === 0;
  return (
    <>
      <div class="head">
        <div>
          <h1>{value === null ? "Users" : isEmpty ? "No users yet" : formatCount(value.users.length, "user")}</h1>
          {isEmpty && (
            <p class="soft">
              Until you add a user, anyone with a cluster certificate has full access. <DocsLink page="how-to/access" />
            </p>
          )}
        </div>
        <Action kind="main" role="admin" vdc={listOwnVdcs("admin")[0] ?? null} onClick={() => updateQuery({ add: "user" })}>
          Add user
        </Action>
      </div>
      {query.value.has("add") && <AddUserDialog onClose={() => updateQuery({ add: null })} />}
      <Table
        rows={value?.users}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={({ name, description, grants }) => [name, description, formatRoles(grants)]}
        columns={[
          ["Name", ({ name, description }) => <span title={description}>{name}</span>],
          ["Roles", ({ grants }) => formatRoles(grants), "text"],
          ["Credentials", formatCredentials, "lo"],
        ]}
        actions={(user) => <UserActions user={user} />}
      />
      {hasRole("admin", null) && <IdentityProvider />}
    </>
  );
}
