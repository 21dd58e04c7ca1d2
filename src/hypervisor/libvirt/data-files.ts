/**
 * Whoever can write to a pool can give a qcow2 image an external data file after the agent has checked its header. Unlike for a backing file,
 * QEMU has no option that forbids one: `data-file` cannot be null, and any other value makes an honest image fail. So the driver asks QEMU what
 * it has opened, before the guest can use it.
 */
import { precondition, type RoostError } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { runQmp } from "./qmp.ts";
import type { NonnullDomain } from "./rpc/protocol.gen.ts";
import { readDomainDisks } from "./xml/backup.ts";

type Calls = Pick<LibvirtDriverContext, "client">;

interface BlockNode {
  file: string;
  image: { "format-specific"?: { data: { "data-file"?: string } } };
}

/** Returns an error if QEMU has opened a data file for any image, including the target of a mirror. */
export async function checkDataFiles(calls: Calls, dom: NonnullDomain): Promise<RoostError | null> {
  const nodes = (await runQmp(calls, dom, "query-named-block-nodes", { flat: true })) as BlockNode[];
  const forged = nodes.find(({ image }) => image["format-specific"]?.data["data-file"] !== undefined);
  if (forged === undefined && !(await hasDataFileEdge(calls, dom))) return null;
  return precondition(
    "image-forged",
    `the qcow2 image ${forged?.file ?? "of a disk"} was changed to use an external data file while it was being opened`,
    "a node or server that can write to its pool may be compromised; see `roost docs stolen-credentials`",
  );
}

/**
 * After loading a guest's memory, QEMU reads each header again but keeps the files that it has open, so the header may look honest by then.
 * The command is not a stable one. A QEMU without it must still be able to start VMs, so it is left with the check of the header.
 */
async function hasDataFileEdge(calls: Calls, dom: NonnullDomain): Promise<boolean> {
  const graph = await runQmp(calls, dom, "x-debug-query-block-graph").catch(ignore("unsupported", { edges: [] }));
  return (graph as { edges: { name: string }[] }).edges.some(({ name }) => name === "data-file");
}

/**
 * For a paused domain. If it has a data file, it is destroyed, because a disk cannot be taken from a guest without letting that run. If the
 * check fails, the domain stays paused and unchecked.
 */
export async function requireNoDataFiles(calls: Calls, dom: NonnullDomain): Promise<void> {
  const { xml } = await calls.client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 });
  if (readDomainDisks(xml).every(({ format }) => format === "raw")) return;
  const error = await checkDataFiles(calls, dom);
  if (error === null) return;
  await calls.client.call("DOMAIN_DESTROY", { dom });
  throw error;
}
