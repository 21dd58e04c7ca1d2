/** The API calls behind OpenNebula's templates and verbs. The CLI and the XML-RPC endpoint share them. */
import { notFound, precondition } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { fetchAllPages } from "../../base/pagination.ts";
import type { Network__Output } from "../../gen/roost/v1/network.ts";
import type { Node__Output } from "../../gen/roost/v1/node.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import { type Catalog, toRoostName } from "../../model/opennebula/names.ts";
import { hasLastingFiles, requireGuestAwake } from "./last-shutdown.ts";
import { listObjects } from "./objects.ts";
import type { Session } from "./session.ts";

export type Call = Session["call"];

const consistency = "CONSISTENCY_LINEARIZABLE";

export async function fetchVms(call: Call): Promise<Vm__Output[]> {
  const vms = await listObjects({ call, consistency }, "vm");
  return vms.toSorted((a, b) => a.number - b.number);
}

export async function fetchHosts(call: Call): Promise<Node__Output[]> {
  const nodes = await listObjects({ call, consistency }, "node");
  return nodes.filter(({ state, witness }) => state !== "removed" && !witness).toSorted((a, b) => a.peerId - b.peerId);
}

export function fetchNetworks(call: Call): Promise<Network__Output[]> {
  return fetchAllPages(
    (pageToken) => call("ResourceService", "ListNetworks", { consistency, pageToken }),
    (page) => page.networks,
  );
}

/** Fetches what the template can refer to. */
export async function fetchCatalog(call: Call, template: string): Promise<Catalog> {
  // Only expressions name hosts, and a tenant may not be allowed to list them.
  const mayNameHosts = /REQUIREMENTS|RANK/i.test(template);
  const [pools, networks, { images }, hosts] = await Promise.all([
    fetchAllPages(
      (pageToken) => call("ResourceService", "ListPools", { consistency, pageToken }),
      (page) => page.pools,
    ),
    fetchNetworks(call),
    call("ImageService", "ListImages", { consistency }),
    mayNameHosts ? fetchHosts(call).catch(ignore("denied", [])) : [],
  ]);
  return { pools, networks, images, hosts };
}

/** Digits are always an ID, as in OpenNebula. */
export function findObject<T extends { name: string }>(what: string, rows: readonly T[], getId: (row: T) => number, text: string): T {
  // `web*` must not select web, nor the list `1,2` a VM named 1-2.
  const name = /[*?,]|\.\./.test(text) ? text : toRoostName(text);
  const found = rows.filter((row) => (/^\d+$/.test(text) ? getId(row) === Number(text) : row.name === name));
  // Some IDs are hashes, which can collide.
  if (found.length > 1)
    throw precondition("ambiguous-id", `more than one ${what} has the ID ${text}`, "use its name with the `roost` commands");
  if (found[0] === undefined) throw notFound(what, text);
  return found[0];
}

export interface Termination {
  /** `graceful` asks the guest to shut down first. `discard` does not run the disks' `save`. */
  mode: "graceful" | "hard" | "discard";
  newId: () => string;
  /** Throws unless the task succeeds. */
  waitForTask: (id: string) => Promise<void>;
}

/** Ends a VM's life. If it is interrupted, the VM is left stopped with its disks. Returns the task that deletes it, if any. */
export async function terminateVm(call: Call, vm: Vm__Output, { mode, newId, waitForTask }: Termination): Promise<string> {
  const { id, name, state, revision } = vm;
  const definition = vm.nextDefinition ?? vm.definition;
  if (definition?.protected === true)
    throw precondition("deletion-protected", `deletion protection is on for ${name}`, `turn it off with \`roost vm unprotect ${name}\``);
  if (mode === "discard" && definition?.disks.some(({ save }) => save !== "") === true) {
    const disks = definition.disks.map((disk) => ({ ...disk, save: "" }));
    await call("VmService", "SetVm", { vm: id, definition: { ...definition, disks }, revision, requestId: newId() });
  }
  const isOff = state === "stopped" || state === "failed";
  if (mode === "graceful" && !isOff) {
    if (hasLastingFiles(vm)) requireGuestAwake(vm);
    const task = state === "shutdown" ? vm.tasks[0] : (await call("VmService", "StopVm", { vm: id, requestId: newId() })).task;
    if (task) await waitForTask(task);
  }
  // If it has started since it was read, the deletion would cut its power.
  const unchanged = mode === "graceful" && isOff ? { revision } : {};
  return (await call("VmService", "DeleteVm", { vm: id, ...unchanged, requestId: newId() })).task;
}
