/** Finds where files and new VMs go. */
import { invalid } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { readName } from "./inventory.ts";
import type { ManagedObject, Ref, SoapSession } from "./soap.ts";

const MAX_DEPTH = 32;

/** `[datastore] directory/file`. The name of a datastore may contain brackets. */
export const DATASTORE_PATH = /^\[((?:[^[\]]|\[[^[\]]*\])+)\] (.+\/)?([^/]+)$/;

/** The datacenter of an object, with its path, such as `europe/dc1`. An ESXi host is in `ha-datacenter`. */
export async function findDatacenter(session: SoapSession, object: Ref): Promise<{ ref: Ref; path: string }> {
  const names: string[] = [];
  const found: Ref[] = [];
  for (let at = object, depth = 0; depth < MAX_DEPTH; depth++) {
    const properties = await session.read(at, ["name", "parent"]);
    if (at.type === "Datacenter") found.push(at);
    if (at.type === "Datacenter" || (names.length > 0 && properties.has("parent"))) names.unshift(properties.text("name"));
    if (!properties.has("parent")) break;
    at = properties.get("parent").ref;
  }
  return { ref: found[0] ?? { type: "Datacenter", id: "ha-datacenter" }, path: names.join("/") };
}

export function toFileUrl({ cloud }: SoapSession, datacenter: string, datastore: string, path: string): URL {
  const query = `dcPath=${encodeURIComponent(datacenter)}&dsName=${encodeURIComponent(datastore)}`;
  return new URL(`https://${cloud.endpoint}/folder/${path.split("/").map(encodeURIComponent).join("/")}?${query}`);
}

/**
 * @param name if there is none, the only object of the type
 * @param listsOthers whether the error names those that exist, which only an admin may learn
 */
export async function findByName(
  session: SoapSession,
  option: "datastore" | "host",
  name: string | undefined,
  { listsOthers = false } = {},
): Promise<ManagedObject> {
  const all = await session.list(option === "host" ? "HostSystem" : "Datastore", option === "host" ? ["name"] : ["name", "host"]);
  const [found, ...others] = all.filter(({ properties }) => name === undefined || readName(properties) === name);
  if (found !== undefined && others.length === 0) return found;
  const names = formatList(all.slice(0, 20).map(({ properties }) => readName(properties)));
  const problem = name === undefined ? `needs the option \`${option}\`` : `has ${found ? "several" : "no"} ${option}s named ${name}`;
  throw invalid(
    "options",
    `cloud ${session.cloud.name} ${problem}${listsOthers ? `; it has ${names}` : ""}`,
    `set it with \`--option ${option}=NAME\``,
  );
}
