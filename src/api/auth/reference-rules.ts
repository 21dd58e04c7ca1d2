/** The rules with which request-references.ts says whose things a field of a request may name. */
import { notFound, precondition } from "../../base/errors.ts";
import type { WholeRule } from "../../base/field-rules.ts";
import { canUseNode, checkGrant } from "../../model/access/grants.ts";
import { hasRole, listVdcsWithRole, type Role } from "../../model/access/rbac.ts";
import { findAnyBackup } from "../../model/backup/backup.ts";
import { apiNames, listResources, qualifiedName, type ResourceKind, type ResourceRow } from "../../model/resource.ts";
import type { ResourceTable } from "../../model/resources.ts";
import type { View } from "../../model/view.ts";
import { findImage } from "../image/image.ts";
import { findNetwork, findResource, findVm, findVolume } from "../lookup.ts";
import { findService } from "../service/service.ts";
import { findSnapshot } from "../snapshot/snapshot.ts";
import { findTemplate } from "../snapshot/template.ts";
import { findTask } from "../task/task.ts";
import type { UserIdentity } from "./authenticate.ts";
import { describeAction } from "./describe-action.ts";
import { requireRole } from "./authorize.ts";
import { findVolumes } from "../../model/volume/volume.ts";
import { canAdminister, canRevoke, findUser } from "./user-admin.ts";

export interface Call {
  identity: UserIdentity;
  method: string;
  /** The role that the method requires. */
  right: Role;
  all: View;
  /** What the caller may see. */
  visible: View;
}

/** Called for a string that is not empty. Throws unless the caller may name it. */
export type Rule = (text: string, call: Call) => void;

/** It names nothing that exists, or only a part of the object that the request concerns, such as a disk of its VM. */
export const PLAIN: Rule = () => {};

/** It is only compared with rows that the caller may see, or with VMs of the vdc that owns the resource. It need not match any. */
export const SELECTOR: Rule = () => {};

/** Bytes that name nothing. */
export const BYTES: Rule & WholeRule = Object.assign(() => {}, { isWhole: true } as const);

/** A VM definition is checked once it has been resolved, by definition-references.ts. */
export const DEFINITION: Rule & WholeRule = Object.assign(() => {}, { isWhole: true } as const);

/**
 * For something that must be the caller's own, or shared with them. What belongs to others gives the error for what does not exist.
 * @param isTaken must go only by what is unique in the cluster. A name that each vdc has for itself never refers to another's object.
 * @param find throws that error
 */
function own(isTaken: (view: View, text: string) => boolean, find: (view: View, text: string) => unknown): Rule {
  return (text, { all, visible }) => {
    if (isTaken(all, text) && !isTaken(visible, text)) find(visible, text);
  };
}

function reject(noun: string): (view: View, text: string) => never {
  return (_view, text) => {
    throw notFound(noun, text);
  };
}

export const VM = own((view, text) => view.vmIdByName.has(text) || view.vms.has(text), findVm);
/** Another tenant may have taken the name of a deleted VM since. */
export const PAST_VM = own((view, id) => view.vms.has(id) || view.trash.has(id), reject("vm"));
export const VOLUME = own((view, text) => view.volumes.has(text) || findVolumes(view, text).length > 0, findVolume);
export const SNAPSHOT = own((view, id) => view.snapshots.has(id), findSnapshot);
export const TEMPLATE = own((view, id) => view.snapshots.has(id), findTemplate);
export const IMAGE = own(
  (view, name) => [...view.volumes.values()].some(({ image, imageId }) => image === name || imageId === name),
  findImage,
);
export const BACKUP = own((view, id) => findAnyBackup(view, id) !== undefined, reject("backup"));
export const TASK = own((view, id) => view.tasks.has(id), findTask);
export const NETWORK = own((view, text) => view.networkIdByName.has(text) || view.networks.has(text), findNetwork);
export const SERVICE = own((view, text) => [...view.services.values()].some(({ id, name }) => text === id || text === name), findService);

export function ownResource(kind: ResourceKind): Rule {
  const table = apiNames(kind).table as ResourceTable;
  return own(
    (view, text) => view[table].has(text) || [...view[table].values()].some((row: ResourceRow) => qualifiedName(row) === text),
    (view, text) => findResource(kind, listResources(kind, view), text, "use"),
  );
}

function selfOr(mayManage: typeof canAdminister): Rule {
  return (text, { identity, all, method }) => {
    const user = findUser(all, text, identity);
    if (user.name !== identity.name && !mayManage(identity, user))
      requireRole(identity, all, { right: "admin", scope: null, what: `${describeAction(method)} for another user` });
  };
}

/** The caller, or somebody whom they administer. */
export const USER = selfOr(canAdminister);
export const REVOKED_USER = selfOr(canRevoke);

export const VDC: Rule = (vdc, { identity, all, right, method }) =>
  requireRole(identity, all, { right, scope: vdc, what: describeAction(method) });

/** Every tenant sees the pools. The applier checks the grant of the vdc that gets the volume. */
export const POOL: Rule = (pool, { identity, all }) => {
  const refusals = listVdcsWithRole(identity.grants, "operator").map((vdc) => checkGrant(all.vdcs.get(vdc), "pools", pool));
  if (all.poolIdByName.has(pool) && refusals.length > 0 && !refusals.includes(null)) throw refusals[0]!;
};

/** A partition is reserved for the vdcs that it has been granted to, and so are the local pools of its nodes. */
export const NODE: Rule = (text, { identity, all }) => {
  const vdcs = listVdcsWithRole(identity.grants, "operator");
  if (vdcs.length === 0) requireRole(identity, all, { right: "operator", scope: null, what: "choosing a node" });
  // Lookups also accept a prefix of the ID.
  const named = all.nodeIdByName.get(text);
  const nodes = [...all.nodes.values()].filter(({ id }) => (named === undefined ? id.startsWith(text) : id === named));
  // The partition's name may be that of another tenant.
  if (nodes.some((node) => node.partition && !vdcs.some((vdc) => canUseNode(all.vdcs.get(vdc), node))))
    throw precondition(
      "not-granted",
      `node ${text} is in a partition that your vdc has not been granted`,
      "choose another, or omit `--node`",
    );
};

/** No tenant may set it. */
export function clusterRole(right: Role, what: string): Rule {
  return (_text, { identity, all }) => requireRole(identity, all, { right, scope: null, what });
}

/** Only a cluster-wide admin may share something with a vdc that the caller does not operate. */
export const SHARED_WITH: Rule = (vdc, call) => {
  if (!hasRole(call.identity.grants, "operator", vdc)) clusterRole("admin", "managing a shared network")(vdc, call);
};
