/** Forms for users and their credentials. Adding a user has its own dialog (ui/pages/access/add-user.tsx). */
import { splitList } from "../../base/text/option-values.ts";
import { DAY_MS } from "../../base/units.ts";
import type { ListVdcsResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { CreateUserTokenResponse__Output, User__Output } from "../../gen/roost/v1/user.ts";
import { read } from "../client/api.ts";
import { caller, hasRole } from "../client/store.ts";
import { ROLE_LABELS } from "../format/roles.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { choices, deleteForm, finalForm, form, type Form, type FormField, post } from "./form.ts";
import { listPairs } from "./pairs.ts";
import { CLUSTER_ROLES, includesRole, type Role, ROLES } from "../../model/access/rbac.ts";

function roleField(label: string, roles: readonly Role[], role = ""): FormField {
  return { label, options: { none: "None", ...Object.fromEntries(roles.map((one) => [one, ROLE_LABELS[one]])) }, value: role || "none" };
}

export async function changeRoles({ id, name, grants, source }: User__Output): Promise<Form> {
  const before = grants?.vdcs ?? {};
  const { vdcs: all } = await read<ListVdcsResponse__Output>("/vdcs");
  const vdcs = [...new Set([...all.map((vdc) => vdc.name), ...Object.keys(before)])].filter((vdc) => hasRole("admin", vdc));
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
      ...(hasRole("admin", null) && { role: { ...roleField("Cluster role", CLUSTER_ROLES, grants?.role), isWide: true } }),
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
      // The admin of a vdc can refer to another vdc's user only by name.
      path: `/users/${source === "" ? encodeURIComponent(name) : id}`,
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

/** Among the roles of a token: the role `user` for single VMs. */
const SINGLE_VMS = "vms";

function toTokenGrants({ role = "", scope = "", vms = "" }: Record<string, string>): {
  role?: string;
  vdcs?: Record<string, string>;
  vms?: Record<string, string>;
} {
  if (role === SINGLE_VMS) return { vms: Object.fromEntries(splitList(vms).map((vm) => [vm, "user"])) };
  if (role === "") return {};
  return scope === "" ? { role } : { vdcs: { [scope]: role } };
}

export function createToken(user: User__Output): Form {
  const { role: clusterRole = "", vdcs = {} } = user.grants ?? {};
  const roles = ROLES.filter((role) => [clusterRole, ...Object.values(vdcs)].some((held) => includesRole(held, role)));
  // Whoever has only roles in vdcs may not be allowed to list them.
  const scopes: Partial<FormField> =
    clusterRole === "" ? { options: choices(Object.keys(vdcs)) } : { picks: "vdcs", placeholder: "Entire cluster" };
  return form({
    title: `Create API token for ${user.name}`,
    about: "A script that uses the token has at most the roles of the user.",
    verb: "Create token",
    fields: {
      name: { label: "Name", placeholder: "deploy", isNeeded: true },
      days: {
        label: "Expires after",
        value: "",
        options: { "": "Default (up to 90 days)", 1: "1 day", 30: "30 days", 365: "1 year" },
        faults: /ttl/,
      },
      role: {
        label: "Role",
        options: {
          "": "All of the user's roles",
          ...Object.fromEntries(roles.map((role) => [role, ROLE_LABELS[role]])),
          [SINGLE_VMS]: "Console and power of single VMs",
        },
        faults: /grants/,
      },
      scope: {
        label: "Only in vdc",
        ...scopes,
        isNeeded: ({ role }) => role === "user",
        isShown: ({ role }) => role !== "" && role !== SINGLE_VMS,
      },
      vms: {
        label: "VMs",
        picks: "vms",
        list: { of: "names", noun: "VM", options: [] },
        isNeeded: true,
        isShown: ({ role }) => role === SINGLE_VMS,
      },
    },
    call: ({ name, days, ...limits }) =>
      post(`/users/${user.id}/tokens`, { name, grants: toTokenGrants(limits), ttlMs: Number(days) * DAY_MS }),
    command({ name, days, ...limits }) {
      const grants = toTokenGrants(limits);
      const flags = { role: grants.role, vdc: listPairs(grants.vdcs ?? {}), vm: listPairs(grants.vms ?? {}) };
      return formatCommand(["user", "token", "create", name], { user: user.name, ...flags, ttl: days !== "" && `${days}d` });
    },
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
