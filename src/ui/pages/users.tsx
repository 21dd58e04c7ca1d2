/** Who may do what. */
import type { JSX } from "preact";
import type { ListUsersResponse__Output, User__Output } from "../../gen/roost/v1/user.ts";
import { Ask, Deleting } from "../parts/ask.tsx";
import { Table } from "../parts/table.tsx";
import { useReading } from "../store.ts";
import { count } from "../text.ts";

function rolesOf({ grants }: User__Output): string {
  const inVdcs = Object.entries(grants?.vdcs ?? {}).map(([vdc, role]) => `${role} of ${vdc}`);
  return [grants?.role, ...inVdcs].filter(Boolean).join(", ") || "none";
}

function waysOf({ hasPassword, tokens }: User__Output): string {
  return [...(hasPassword ? ["password"] : []), ...(tokens.length > 0 ? [count(tokens.length, "token")] : [])].join(", ") || "certificate";
}

export function Users(): JSX.Element {
  const { value, refusal } = useReading<ListUsersResponse__Output>("/users", ["user"]).value;
  const isFirst = value?.users.length === 0;
  return (
    <>
      <div class="head">
        <div>
          <h1>{value === null ? "Users" : isFirst ? "There is no user yet." : `${count(value.users.length, "user")}.`}</h1>
          {isFirst && (
            <p class="soft">
              Until there is one, everybody with a certificate of the cluster may do everything. The first has to be an admin.
            </p>
          )}
        </div>
        <Ask kind="main" role="admin" form={(forms) => forms.createUser(isFirst)}>
          Add a user
        </Ask>
      </div>
      <Table
        rows={value?.users}
        refusal={refusal}
        keyOf={({ id }) => id}
        textsOf={(user) => [user.name, user.description, rolesOf(user)]}
        columns={[
          ["Name", ({ name, description }) => <span title={description}>{name}</span>],
          ["Roles", rolesOf, "text"],
          ["Logs in by", waysOf, "lo"],
        ]}
        actions={(user) => (
          <>
            <Ask role="admin" form={(forms) => forms.createToken(user)}>
              New token
            </Ask>
            <Ask role="admin" form={(forms) => forms.setPassword(user)}>
              Password
            </Ask>
            <Ask role="admin" form={(forms) => forms.changeRoles(user)}>
              Roles
            </Ask>
            <Ask role="admin" form={(forms) => forms.revokeAccess(user)}>
              Revoke
            </Ask>
            <Deleting what={`user ${user.name}`} role="admin" form={(forms) => forms.deleteUser(user)} />
          </>
        )}
      />
    </>
  );
}
