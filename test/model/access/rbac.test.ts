import t from "tap";
import {
  applyGrantChanges,
  findExceededScope,
  type Grants,
  formatGrants,
  hasRole,
  intersectGrants,
  ROLES,
} from "../../../src/model/access/rbac.ts";

const all: Grants[] = [undefined, ...ROLES].flatMap((role) =>
  [undefined, ...ROLES].flatMap((web) =>
    [undefined, ...ROLES].map((db) => {
      const vdcs = { ...(web === undefined ? {} : { web }), ...(db === undefined ? {} : { db }) };
      return { ...(role === undefined ? {} : { role }), ...(Object.keys(vdcs).length === 0 ? {} : { vdcs }) };
    }),
  ),
);

const may = (grants: Grants): boolean[] =>
  [null, "web", "db", "other"].flatMap((scope) => ROLES.map((role) => hasRole(grants, role, scope)));

t.test("a token allows the intersection of its own and its user's permissions, for all pairs of grants", async (t) => {
  t.equal(all.length, 64);
  const wrong: string[] = [];
  for (const user of all)
    for (const token of all) {
      const a = may(user);
      const b = may(token);
      const both = may(intersectGrants(user, token));
      if (both.some((is, i) => is !== (a[i] === true && b[i] === true))) wrong.push(`${formatGrants(user)} and ${formatGrants(token)}`);
      const exceeds = may(token).some((is, i) => is && a[i] !== true);
      if ((findExceededScope(token, user) !== undefined) !== exceeds) wrong.push(`${formatGrants(token)} over ${formatGrants(user)}`);
    }
  t.same(wrong, []);
});

t.test("roles are granted and revoked individually", async (t) => {
  const grants: Grants = { role: "viewer", vdcs: { web: "admin" } };
  t.same(applyGrantChanges(grants, {}), grants);
  t.same(applyGrantChanges(grants, { vdcs: { db: "operator" } }), { role: "viewer", vdcs: { db: "operator", web: "admin" } });
  t.same(applyGrantChanges(grants, { role: "none", vdcs: { web: "none" } }), {});
  t.equal(formatGrants(applyGrantChanges(grants, { vdcs: { db: "operator" } })), "viewer, operator in vdc db, admin in vdc web");
  t.equal(formatGrants({}), "no role");
  t.equal(hasRole({ vdcs: { web: "admin" } }, "viewer", "constructor"), false, "a vdc's name is no property of every object");
});
