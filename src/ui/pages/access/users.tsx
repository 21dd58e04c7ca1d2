/** Who may do what. */
import type { JSX } from "preact";
import type { ListUsersResponse__Output, User__Output } from "../../../gen/roost/v1/user.ts";
import { FormButton, DeleteButton } from "../../components/form/button.tsx";
import { Table } from "../../components/table.tsx";
import { useQuery } from "../../client/store.ts";
import { pluralize } from "../../format/text.ts";

function formatRoles({ grants }: User__Output): string {
  const inVdcs = Object.entries(grants?.vdcs ?? {}).map(([vdc, role]) => `${role} of ${vdc}`);
  return [grants?.role, ...inVdcs].filter(Boolean).join(", ") || "none";
}

function formatLoginMethods({ hasPassword, tokens }: User__Output): string {
  return (
    [...(hasPassword ? ["password"] : []), ...(tokens.length > 0 ? [pluralize(tokens.length, "token")] : [])].join(", ") || "certificate"
  );
}

export function Users(): JSX.Element {
  const { value, error } = useQuery<ListUsersResponse__Output>("/users", ["user"]).value;
  const isFirst = value?.users.length === 0;
  return (
    <>
      <div class="head">
        <div>
          <h1>{value === null ? "Users" : isFirst ? "There is no user yet." : `${pluralize(value.users.length, "user")}.`}</h1>
          {isFirst && (
            <p class="soft">
              Until there is one, everybody with a certificate of the cluster may do everything. The first has to be an admin.
            </p>
          )}
        </div>
        <FormButton kind="main" role="admin" form={(forms) => forms.createUser(isFirst)}>
          Add a user
        </FormButton>
      </div>
      <Table
        rows={value?.users}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={(user) => [user.name, user.description, formatRoles(user)]}
        columns={[
          ["Name", ({ name, description }) => <span title={description}>{name}</span>],
          ["Roles", formatRoles, "text"],
          ["Logs in by", formatLoginMethods, "lo"],
        ]}
        actions={(user) => (
          <>
            <FormButton role="admin" form={(forms) => forms.createToken(user)}>
              New token
            </FormButton>
            <FormButton role="admin" form={(forms) => forms.setPassword(user)}>
              Password
            </FormButton>
            <FormButton role="admin" form={(forms) => forms.changeRoles(user)}>
              Roles
            </FormButton>
            <FormButton role="admin" form={(forms) => forms.revokeAccess(user)}>
              Revoke
            </FormButton>
            <DeleteButton what={`user ${user.name}`} role="admin" form={(forms) => forms.deleteUser(user)} />
          </>
        )}
      />
    </>
  );
}
