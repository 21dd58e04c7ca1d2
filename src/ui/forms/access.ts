/** Forms about users and vdcs. */
import { invalid } from "../../base/errors.ts";
import { formatBytesExact, parseBytes, type Parsed, parseMib } from "../../base/units.ts";
import type { CreateUserTokenResponse__Output, User__Output } from "../../gen/roost/v1/user.ts";
import type { Vdc__Output } from "../../gen/roost/v1/vdc.ts";
import { roost } from "../shell.ts";
import { caller } from "../store.ts";
import { deletion, editedPairs, form, type Form, type FormField, pairsIn, pairTexts } from "./form.ts";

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
      body: { name, grants: { role: role === "none" ? "" : role, vdcs: pairsIn("vdcs", vdcs) } },
    }),
    command: ({ name, role, vdcs }) =>
      roost(["user", "create", name], { role: role !== "none" && role, vdc: pairTexts(pairsIn("vdcs", vdcs)) }),
    next: ({ user }: { user: User__Output }) => setPassword(user),
  });
}

export function changeRoles({ id, name, grants }: User__Output): Form {
  const before = grants?.vdcs ?? {};
  const changed = (text: string): Record<string, string> => {
    const { set, removed } = editedPairs("vdcs", before, text);
    return { ...set, ...Object.fromEntries(removed.map((vdc) => [vdc, "none"])) };
  };
  return form({
    title: `Roles of ${name}`,
    about: "They hold from the user's next call on.",
    verb: "Change the roles",
    edits: true,
    fields: { role: { ...ROLE, value: grants?.role || "none" }, vdcs: { ...VDCS, value: pairTexts(before).join(", ") } },
    call: ({ role, vdcs }) => ({ method: "PATCH", path: `/users/${id}`, body: { grants: { role, vdcs: changed(vdcs) } } }),
    command: ({ role, vdcs }) => roost(["user", "set", name], { role, vdc: pairTexts(changed(vdcs)) }),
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
    command: () => roost(["user", "password", name]),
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
    command: ({ name, days }) => roost(["user", "token", "create", name], { user: user.name, ttl: days !== "" && `${days}d` }),
    shows: ({ token, info }: CreateUserTokenResponse__Output) => ({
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
    command: ({ what }) => (what === all ? roost(["user", "revoke", name]) : roost(["user", "token", "revoke", what], { user: name })),
  });
}

export function deleteUser({ id, name }: User__Output): Form {
  return deletion(`user ${name}`, "The user's sessions, tokens and certificates end. VMs stay.", `/users/${id}`, ["user", "delete", name]);
}

const whole = (text: string): Parsed =>
  /^\d{1,9}$/.test(text) ? { ok: true, value: Number(text) } : { ok: false, expected: "a whole number" };

const LIMITS = [
  { key: "vms", flag: "vms", label: "VMs", parse: whole, text: String },
  { key: "cpus", flag: "cpus", label: "CPUs", parse: whole, text: String },
  {
    key: "memoryMib",
    flag: "memory",
    label: "Memory, such as 64GiB",
    parse: parseMib,
    text: (mib: number) => formatBytesExact(mib * 2 ** 20),
  },
  { key: "diskBytes", flag: "disk", label: "Disks, such as 2TiB", parse: parseBytes, text: formatBytesExact },
  { key: "ips", flag: "ips", label: "Addresses", parse: whole, text: String },
] as const;

/** @param vdc null: a new one */
export function setVdc(vdc: Vdc__Output | null): Form {
  const limits = LIMITS.map(({ key, label, text }): [string, FormField] => {
    const most = vdc?.quota?.[key] ?? null;
    return [key, { label, value: most === null ? "" : text(most), placeholder: "no limit" }];
  });
  const changed = (values: Record<string, string>) => LIMITS.filter(({ key }, i) => values[key] !== limits[i]?.[1].value);
  return {
    title: vdc === null ? "Make a vdc" : `Quota of ${vdc.name}`,
    about: "Its VMs together get at most this. Those that are there already stay.",
    verb: vdc === null ? "Make the vdc" : "Change the quota",
    ...(vdc === null ? {} : { edits: true }),
    fields: {
      ...(vdc === null ? { name: { label: "Name", isNeeded: true } } : {}),
      ...Object.fromEntries(limits),
      description: { label: "Whose it is", value: vdc?.description ?? "", isWide: true },
    },
    call({ name, description, ...values }) {
      const amounts = changed(values).map(({ key, parse }) => {
        const parsed: Parsed = values[key] === "" ? { ok: true, value: -1 } : parse(values[key] ?? "");
        if (!parsed.ok) throw invalid(key, `expected ${parsed.expected}`);
        return [key, parsed.value] as const;
      });
      const body = { name, ...(description === (vdc?.description ?? "") ? {} : { description }), quota: Object.fromEntries(amounts) };
      return vdc === null ? { method: "POST", path: "/vdcs", body } : { method: "PATCH", path: `/vdcs/${vdc.name}`, body };
    },
    command: ({ name = "", description, ...values }) =>
      roost(vdc === null ? ["vdc", "create", name] : ["vdc", "quota", vdc.name], {
        ...Object.fromEntries(changed(values).map(({ key, flag }) => [flag, values[key] || "none"])),
        description: description !== (vdc?.description ?? "") && description,
      }),
  };
}

export function deleteVdc({ name }: Vdc__Output): Form {
  return deletion(`vdc ${name}`, "It has to be empty.", `/vdcs/${name}`, ["vdc", "delete", name]);
}
