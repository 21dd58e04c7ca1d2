/**
 * Large user data is stored once per vdc, and definitions refer to it by id. So a VM's row, which is rewritten and sent to watchers at every
 * change of state, stays small (docs/design/hypervisors.md). Pure.
 */
import { conflict } from "../../base/errors.ts";
import type { View } from "../view.ts";
import { type ContextDefinition, DEFAULT_VDC } from "./vm.ts";

export interface StoredUserData {
  vdc: string;
  text: string;
}

/** Shorter user data stays in the definition. */
export const MAX_INLINE_USER_DATA = 4 * 1024;

/** Replaces the `context` of every definition in a command, a row or a response. */
export function mapContexts<T>(value: T, map: (context: ContextDefinition, vdc: string) => ContextDefinition, outerVdc = DEFAULT_VDC): T {
  if (Array.isArray(value)) return value.map((one: unknown) => mapContexts(one, map, outerVdc)) as T;
  if (typeof value !== "object" || value === null) return value;
  const vdc = ("vdc" in value && typeof value.vdc === "string" && value.vdc) || outerVdc;
  if ("disks" in value && "nics" in value && "context" in value && Array.isArray(value.disks))
    return value.context ? { ...value, context: map(value.context, vdc) } : value;
  return Object.fromEntries(Object.entries(value).map(([key, one]) => [key, mapContexts(one, map, vdc)])) as T;
}

/** Replaces the ids in `value` with the user data itself. */
export function expandUserData<T>(view: Pick<View, "userData">, value: T): T {
  return mapContexts(value, ({ userDataId, ...context }) => {
    if (userDataId === undefined) return context;
    const row = view.userData.get(userDataId);
    if (row === undefined) throw conflict("user-data-replaced", "the user data has just been replaced", "try again");
    return { ...context, userData: row.text };
  });
}
