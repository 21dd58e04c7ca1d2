/**
 * An empty chain whose name identifies the rules that were loaded with it. A host firewall that reloads a saved ruleset brings back older
 * versions of roost's tables, so it is not enough that a table exists. Listing the rules themselves would take seconds.
 */
import { digest } from "./firewall/named-objects.ts";

export function nameVersionChain(rules: string): string {
  return `version_${digest(rules)}`;
}

/**
 * Whether the table has exactly the version chains that roost gave it.
 * @param listed the output of `LIST_TABLES`
 * @param loaded the declarations that roost loaded
 */
export function hasLoadedVersion(table: string, listed: string, loaded: string): boolean {
  const findVersions = (text = ""): string | undefined => text.match(/\bversion_[\da-f]{24}\b/g)?.join(" ");
  return findVersions(listed.split(/^table /m).find((text) => text.startsWith(`${table} {`))) === findVersions(loaded);
}
