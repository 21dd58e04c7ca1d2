/** The health and the VMs of this cluster and of the other roost clusters that it uses as clouds (docs/design/clouds.md). */
import { withTimeout } from "../../base/async/timeout.ts";
import { asRoostError, notFound } from "../../base/errors.ts";
import { decryptCloud } from "../../cluster/secrets/resource-secrets.ts";
import type { Consistency } from "../../gen/roost/v1/common.ts";
import type { Datacenter, DatacenterRef__Output } from "../../gen/roost/v1/datacenter.ts";
import type { Cloud } from "../../model/cloud/cloud.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC } from "../../model/vm/vm.ts";
import { type ApiHandlers, type CallContext, serveRead } from "../context.ts";
import { toVm } from "../messages/convert.ts";
import { statusService } from "./status.ts";

const TIMEOUT_MS = 5_000;

interface Contact {
  /** Callers share one request, so that viewers cannot flood the other cluster. */
  pending?: Promise<Datacenter> | undefined;
  last?: Datacenter;
}

/** Keyed by the cloud's row, so an entry is dropped when the cloud is changed or deleted. */
const contacts = new WeakMap<Cloud, Contact>();

export const datacenterService: ApiHandlers<"DatacenterService"> = {
  ListDatacenters: serveRead((view) => ({ datacenters: listDatacenters(view) })),

  async GetDatacenter({ datacenter, consistency }, context) {
    const view = context.store.view();
    const all = listDatacenters(view);
    const ref = all.find(({ id }) => id === datacenter) ?? all.findLast(({ name }) => name === datacenter);
    if (ref === undefined) throw notFound("datacenter", datacenter, "list datacenters with `roost datacenter list`");
    const cloud = view.clouds.get(ref.id);
    const found = await (cloud === undefined ? readLocal(context, consistency) : readShared(context, view, cloud));
    return { datacenter: { ...found, ...ref, vms: (found.vms ?? []).map((vm) => ({ ...vm, datacenter: ref.name })) } };
  },
};

function listDatacenters({ cluster, clouds }: View): DatacenterRef__Output[] {
  const others = [...clouds.values()].filter(({ driver }) => driver === "roost").toSorted((a, b) => (a.name < b.name ? -1 : 1));
  return [{ id: cluster?.id ?? "", name: cluster?.name ?? "", local: true }, ...others.map(({ id, name }) => ({ id, name, local: false }))];
}

async function readLocal(context: CallContext, consistency: Consistency): Promise<Datacenter> {
  const { health = "ok", problems = [], nodes = [] } = await statusService.GetStatus({ consistency }, context);
  const view = context.store.view();
  // A VM in another datacenter is listed there.
  const rows = [...view.vms.values()].filter(
    ({ state, instance }) => state !== "deleted" && view.clouds.get(instance?.cloudId ?? "")?.driver !== "roost",
  );
  const vms = rows.map((vm) => {
    const { name, vdc = DEFAULT_VDC, cpus, memoryMib } = vm.definition;
    const { node, addresses } = toVm(view, vm, context.identity);
    return { name, vdc, state: vm.state, node, cpus, memoryMib, ip: addresses?.[0]?.ip };
  });
  return { health, problems, nodes, vms, seenAtMs: context.nowMs() };
}

function readShared(context: CallContext, view: View, cloud: Cloud): Promise<Datacenter> {
  const contact = contacts.get(cloud) ?? {};
  contacts.set(cloud, contact);
  return (contact.pending ??= withTimeout(readRemote(context, view, cloud), TIMEOUT_MS, "the request")
    .then(
      (found) => (contact.last = found),
      (thrown: unknown): Datacenter => ({ ...contact.last, health: "unreachable", problems: [asRoostError(thrown).message] }),
    )
    .finally(() => (contact.pending = undefined)));
}

async function readRemote({ vault, nowMs }: CallContext, view: View, cloud: Cloud): Promise<Datacenter> {
  const { readDatacenter } = await import("../../cloud/roost/overview.ts");
  const spec = decryptCloud(vault, view, cloud);
  return { ...(await readDatacenter(spec, view.cluster?.id ?? "", TIMEOUT_MS)), seenAtMs: nowMs() };
}
