/** Forms for users and their credentials. Adding a user has its own dialog (ui/pages/access/add-user.tsx). */
import { DAY_MS } from "../../base/units.ts";
import type { ListVdcsResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { CreateUserTokenResponse__Output, User__Output } from "../../gen/roost/v1/user.ts";
import { read } from "../client/api.ts";
import { caller } from "../client/store.ts";
import { ROLE_LABELS } from "../format/roles.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { deleteForm, finalForm, form, type Form, type FormField, post } from "./form.ts";
import { listPairs } from "./pairs.ts";
import { CLUSTER_ROLES, type Role, ROLES } from "../../model/access/rbac.ts";

function roleField(label: string, roles: readonly Role[], role = ""): FormField {
  return { label, options: { none: "None", ...Object.fromEntries(roles.map((one) => [one, ROLE_LABELS[one]])) }, value: role || "none" };
}

export async function changeRoles({ id, name, grants }: User__Output): Promise<Form> {
  const before = grants?.vdcs ?? {};
  const { vdcs: all } = await read<ListVdcsResponse__Output>("/vdcs");
  const vdcs = [...new Set([...all.map((vdc) => vdc.name), ...Object.keys(before)])];
  const listChanges = (values: Record<string, string>): Record<string, string> =>
    Object.fromEntries(
      vdcs.map((vdc) => [vdc, values[`vdc-${vdc}`] ?? "none"] as const).filter(([vdc, role]) => role !== (before[vdc] ?? "none")),
    );
  const usedVms = Object.keys(grants?.vms ?? {});
  const listVmChanges = (values: Record<string, string>): Record<string, string> => {
    const wanted = (values["vms"] ?? "").split(/[\s,]+/).filter((vm) => vm !== "");
    const added = wanted.filter((vm) => !usedVms.includes(vm) || Object.values(listChanges(values)).includes("none"));
    return Object.fromEntries([
      ...usedVms.filter((vm) => !wanted.includes(vm)).map((vm) => [vm, "none"] as const),
      ...added.map((vm) => [vm, "user"] as const),
    ]);
  };
  const getChangedRole = ({ role }: Record<string, string>): string | undefined => (role === (grants?.role || "none") ? undefined : role);
  return {
    title: `Edit roles for ${name}`,
    about: "Changes take effect immediately. Roles in a vdc apply in addition to the cluster role.",
    verb: "Save roles",
    edits: true,
    fields: {
      role: { ...roleField("Cluster role", CLUSTER_ROLES, grants?.role), isWide: true },
      ...Object.fromEntries(vdcs.map((vdc) => [`vdc-${vdc}`, roleField(`Role in vdc ${vdc}`, ROLES, before[vdc])])),
      vms: {
        label: "Single VMs",
        help: "They can see these VMs, and use their consoles and power.",
        value: usedVms.join(", "),
        picks: "vms",
        list: { of: "names", noun: "VM", options: [] },
        flags: ["vm"],
        isWide: true,
      },
    },
    call: (values) => ({
      method: "PATCH",
      path: `/users/${id}`,
      body: { grants: { role: getChangedRole(values), vdcs: listChanges(values), vms: listVmChanges(values) } },
    }),
    command: (values) =>
      formatCommand(["user", "set", name], {
        role: getChangedRole(values),
        vdc: listPairs(listChanges(values)),
        vm: listPairs(listVmChanges(values)),
      }),
  };
}

export function setPassword({ id, name, hasPassword }: User__Output): Form {
  const isOwn = name === caller.value?.name;
  const needsOld = hasPassword && isOwn;
  return {
    title: needsOld ? "Change your password" : `Set password for ${name}`,
    about: `Use at least 10 characters. ${isOwn ? "You" : "They"} will be logged out everywhere.`,
    verb: needsOld ? "Change password" : "Set password",
    fields: {
      ...(needsOld ? { oldPassword: { label: "Current password", isSecret: true, isNeeded: true, isWide: true, faults: /old/ } } : {}),
      password: { label: "New password", isSecret: true, isRepeated: true, isNeeded: true },
    },
    call: (body) => ({ method: "PUT", path: `/users/${id}/password`, body }),
    command: () => formatCommand(["user", "password", name]),
    plan: null,
  };
}

export function resetTwoFactor({ id, name }: User__Output): Form {
  const verb = "Reset two-factor authentication";
  const about = `${name} will be able to log in with only a password until they set up two-factor authentication again. Make sure that the request really came from them.`;
  return { ...finalForm(`${verb} for ${name}`, about, post(`/users/${id}/totp/disable`), ["user", "totp", "disable", name]), verb };
}

export function createToken(user: User__Output): Form {
  return form({
    title: `Create API token for ${user.name}`,
    about: "A script that uses the token has the same roles as the user.",
    verb: "Create token",
    fields: {
      name: { label: "Name", placeholder: "deploy", isNeeded: true },
      days: {
        label: "Expires after",
        value: "",
        options: { "": "Default (up to 90 days)", 1: "1 day", 30: "30 days", 365: "1 year" },
        faults: /ttl/,
      },
    },
    call: ({ name, days }) => post(`/users/${user.id}/tokens`, { name, ttlMs: Number(days) * DAY_MS }),
    command: ({ name, days }) => formatCommand(["user", "token", "create", name], { user: user.name, ttl: days !== "" && `${days}d` }),
    oneTimeResult: ({ token, info }: CreateUserTokenResponse__Output) => ({
      about: `Copy the token now; it will not be shown again. It expires on ${new Date(info?.expiresAtMs ?? 0).toLocaleString("en-GB")}.`,
      text: token,
    }),
  });
}

export function revokeAccess({ id, name, tokens }: User__Output): Form {
  // Not a valid token name, so it cannot collide with one.
  const all = "*";
  return form({
    title: `Revoke credentials for ${name}`,
    about: "Revoked credentials stop working immediately. The account and its roles remain.",
    verb: "Revoke",
    isFinal: true,
    fields: {
      what: {
        label: "Credentials",
        options: {
          ...Object.fromEntries(tokens.map((token) => [token.name, `API token ${token.name}`])),
          [all]: "All: password, two-factor authentication, sessions, tokens and certificates",
        },
        isWide: true,
      },
    },
    call: ({ what }) => (what === all ? post(`/users/${id}/revoke`) : { method: "DELETE", path: `/users/${id}/tokens/${what}` }),
    command: ({ what }) =>
      what === all ? formatCommand(["user", "revoke", name]) : formatCommand(["user", "token", "delete", what], { user: name }),
  });
}

export function deleteUser({ id, name }: User__Output): Form {
  const about = "All their credentials will be revoked. Their VMs will not be affected.";
  return deleteForm(`user ${name}`, about, `/users/${id}`, ["user", "delete", name]);
}
