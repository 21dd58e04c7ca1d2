/** The CLI reaches another datacenter directly, through the context that has its name. No credential passes through this cluster. */
import { X509Certificate } from "node:crypto";
import { denied, invalid, notFound } from "../../base/errors.ts";
import { normalizeFingerprint } from "../../base/http.ts";
import { splitPem } from "../../base/rpc/peer-certificate.ts";
import type { DatacenterRef__Output as DatacenterRef } from "../../gen/roost/v1/datacenter.ts";
import { type Io, readOptionalFile } from "../io.ts";
import { type ContextFile, contextsDir, readContext, readContextTarget } from "./context.ts";
import type { Session } from "./session.ts";

/** A stale read, so that the other datacenters can be reached while this one has no quorum. */
export async function listDatacenters({ call }: Session): Promise<DatacenterRef[]> {
  return (await call("DatacenterService", "ListDatacenters", { consistency: "CONSISTENCY_STALE" })).datacenters;
}

export async function findDatacenter(session: Session, name: string): Promise<DatacenterRef> {
  const found = (await listDatacenters(session)).findLast((one) => one.name === name);
  if (found === undefined) throw notFound("datacenter", name, "list datacenters with `roost datacenter list`");
  return found;
}

/** Null if the user has not logged in there. @throws RoostError `denied` if a context of that name belongs to another cluster */
export async function findDatacenterContext(io: Io, { name, caFingerprint }: DatacenterRef): Promise<ContextFile | null> {
  // The name comes from a server, and becomes part of a path.
  if (!/^\w[\w.-]*$/.test(name)) throw invalid("datacenter", `${JSON.stringify(name)} is not a valid name`);
  const path = `${contextsDir(io)}/${name}.yaml`;
  if ((await readOptionalFile(io, path)) === null) return null;
  const context = await readContext(io, path);
  const fingerprints = splitPem(context.ca).map((pem) => normalizeFingerprint(new X509Certificate(pem).fingerprint256));
  if (fingerprints.includes(normalizeFingerprint(caFingerprint))) return context;
  const hint = `if you no longer need it, run \`roost context delete ${name}\`, and then \`roost datacenter login ${name}\``;
  throw denied("ca-mismatch", `your context ${name} does not have the CA of datacenter ${name}`, hint);
}

/** Runs `work` with the user's own credentials in that datacenter. A token from a flag or the environment is for this cluster, and is not used. */
export async function withDatacenter<T>(home: Session, datacenter: DatacenterRef, work: (there: Session) => Promise<T>): Promise<T> {
  const { name, local } = datacenter;
  if (local) return await work(home);
  if ((await findDatacenterContext(home.io, datacenter)) === null)
    throw denied("unauthenticated", `you are not logged in to datacenter ${name}`, `run \`roost datacenter login ${name}\``);
  return await home.withTarget(await readContextTarget(home.io, { chosen: name, token: null, from: "the datacenter" }), work);
}

export const COPY_OPTIONS = [
  ["--datacenter <name>", "Datacenter to copy it to (default: this one)"],
  ["--from-datacenter <name>", "Datacenter to copy it from (default: this one)"],
  ["--name <name>", "Name of the copy (default: the same)"],
  ["--pool <pool>", "Pool to store the copy in (default: the shared pool if there is one, otherwise `default`)"],
] as const;

/** Opens both ends of a copy. */
export async function withCopyEnds(
  home: Session,
  { datacenter, fromDatacenter }: { datacenter?: string; fromDatacenter?: string },
  copy: (source: Session, target: Session) => Promise<void>,
): Promise<void> {
  if (datacenter === fromDatacenter)
    throw invalid("--datacenter", "the copy needs two different datacenters", "pass `--datacenter`, `--from-datacenter` or both");
  const open = async (name: string | undefined, work: (session: Session) => Promise<void>): Promise<void> =>
    await (name === undefined ? work(home) : withDatacenter(home, await findDatacenter(home, name), work));
  await open(fromDatacenter, (source) => open(datacenter, (target) => copy(source, target)));
}
