/** Lists of granted names, such as the pools of a vdc. */

/** In a list of grants, stands for every name. */
export const GRANT_ALL = "*";

/** @param granted absent: all */
export function isGranted(granted: readonly string[] | undefined, name: string): boolean {
  return granted === undefined || granted.includes(name) || granted.includes(GRANT_ALL);
}
