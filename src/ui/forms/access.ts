/** Forms about users. */
import type { CreateUserTokenResponse__Output, User__Output } from "../../gen/roost/v1/user.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { caller } from "../client/store.ts";
import { deleteForm, diffPairs, form, type Form, parsePairs, formatPairs } from "./form.ts";

const ROLE = {
  label: "Role in the whole cluster",
  options: { viewer: "viewer: looks", operator: "operator: runs VMs", admin: "admin: does everything", none: "none" },
};
const VDCS = { label: "Roles in single vdcs", placeholder: "shop=operator, lab=viewer", isWide: true, faults: /vdc/ } as const;
const DAY_MS = 86_400_000;

export function createUser(isFirst: boolean): Form {
  return form({
    title: "Add a user",
    about: "You are asked for a password next. A user for a program needs only a token.",
    verb: "Add the user",
    fields: { name: { label: "Name", isNeeded: true }, role: { ...ROLE, value: isFirst ? "admin" : "viewer" }, vdcs: VDCS },
    call: ({ name, role, vdcs }) => ({
      method: "POST",
      path: "/users",
      body: { name, grants: { role: role === "none" ? "" : role, vdcs: parsePairs("vdcs", vdcs) } },
    }),
    command: ({ name, role, vdcs }) =>
      formatCommand(["user", "create", name], { role: role !== "none" && role, vdc: formatPairs(parsePairs("vdcs", vdcs)) }),
    next: ({ user }: { user: User__Output }) => setPassword(user),
  });
}

export function changeRoles({ id, name, grants }: User__Output): Form {
  const before = grants?.vdcs ?? {};
  const changed = (text: string): Record<string, string> => {
    const { set, removed } = diffPairs("vdcs", before, text);
    return { ...set, ...Object.fromEntries(removed.map((vdc) => [vdc, "none"])) };
  };
  return form({
    title: `Roles of ${name}`,
    about: "They hold from the user's next call on.",
    verb: "Change the roles",
    edits: true,
    fields: { role: { ...ROLE, value: grants?.role || "none" }, vdcs: { ...VDCS, value: formatPairs(before).join(", ") } },
    call: ({ role, vdcs }) => ({ method: "PATCH", path: `/users/${id}`, body: { grants: { role, vdcs: changed(vdcs) } } }),
    command: ({ role, vdcs }) => formatCommand(["user", "set", name], { role, vdc: formatPairs(changed(vdcs)) }),
  });
}

export function setPassword({ id, name, hasPassword }: User__Output): Form {
  const needsOld = hasPassword && name === caller.value?.name;
  return {
    title: `Password of ${name}`,
    about: "It is for this page and for roost login.",
    verb: "Set the password",
    fields: {
      ...(needsOld ? { oldPassword: { label: "Old password", isSecret: true, isNeeded: true, faults: /old/ } } : {}),
      password: { label: "New password", isSecret: true, isNeeded: true },
    },
    call: (body) => ({ method: "PUT", path: `/users/${id}/password`, body }),
    command: () => formatCommand(["user", "password", name]),
    plan: null,
  };
}

export function createToken(user: User__Output): Form {
  return form({
    title: `A token for ${user.name}`,
    about: "With it a program has the user's roles.",
    verb: "Make the token",
    fields: {
      name: { label: "Name", placeholder: "deploy", isNeeded: true },
      days: {
        label: "Good for",
        value: "",
        options: { "": "90 days, or as long as you may give", 1: "1 day", 30: "30 days", 365: "1 year" },
        faults: /ttl/,
      },
    },
    call: ({ name, days }) => ({ method: "POST", path: `/users/${user.id}/tokens`, body: { name, ttlMs: Number(days) * DAY_MS } }),
    command: ({ name, days }) => formatCommand(["user", "token", "create", name], { user: user.name, ttl: days !== "" && `${days}d` }),
    oneTimeSecret: ({ token, info }: CreateUserTokenResponse__Output) => ({
      about: `It is shown only this once, and is good until ${new Date(info?.expiresAtMs ?? 0).toLocaleString("en-GB")}.`,
      text: token,
    }),
  });
}

export function revokeAccess({ id, name, tokens }: User__Output): Form {
  // No token has this name.
  const all = "*";
  return form({
    title: `Revoke what ${name} has`,
    about: "Whoever uses it is refused from then on. The user stays, and can log in again.",
    verb: "Revoke it",
    isFinal: true,
    fields: {
      what: {
        label: "What",
        options: {
          ...Object.fromEntries(tokens.map((token) => [token.name, `the token ${token.name}`])),
          [all]: "all sessions, tokens and certificates",
        },
        isWide: true,
      },
    },
    call: ({ what }) =>
      what === all ? { method: "POST", path: `/users/${id}/revoke`, body: {} } : { method: "DELETE", path: `/users/${id}/tokens/${what}` },
    command: ({ what }) =>
      what === all ? formatCommand(["user", "revoke", name]) : formatCommand(["user", "token", "revoke", what], { user: name }),
  });
}

export function deleteUser({ id, name }: User__Output): Form {
  return deleteForm(`user ${name}`, "The user's sessions, tokens and certificates end. VMs stay.", `/users/${id}`, [
    "user",
    "delete",
    name,
  ]);
}
