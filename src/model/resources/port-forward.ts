/** The resource kind `port-forward`: a port on every node that leads to a port of a VM, wherever the VM runs. */
import { invalid, RoostError, precondition } from "../../base/errors.ts";
import { objectSchema, oneOf, text, wholeNumber } from "../../base/schema.ts";
import { msg } from "../messages/message.ts";
import type { PortForward__Output } from "../../gen/roost/v1/network.ts";
import { findPortConflict, type ForwardedPort, formatPort } from "../network/port-forward.ts";
import type { Lease } from "../network/network.ts";
import { listResources, type ResourceKind, sortedRows, type SpecContext } from "../resource.ts";
import { CHALLENGE_PORT, takesChallengePort } from "../edge/certificate.ts";

/** It is deleted with the lease of `ip`, so it never leads to the next VM that gets the address. */
export interface PortForward extends ForwardedPort {
  id?: string;
  name: string;
  ip: string;
  vmId: string;
  revision?: number;
}

type Spec = Omit<PortForward, "id" | "revision">;

export const PORT_FORWARD: ResourceKind<PortForward, PortForward__Output, Spec> = {
  name: "port-forward",
  plural: "port-forwards",
  description: "Port forwards send traffic from a port on every node to a port on a VM, wherever the VM is running.",
  table: { prefix: "37", keyedByName: true },
  onRecovery: "keep",
  // Each one is a rule on every node.
  limit: 1_000,
  scope: "cluster",
  permissions: { write: "admin" },
  fields: {
    port: { type: "integer", label: "Node port", help: "port to open on every node", required: true, example: "2222" },
    protocol: { type: "text", label: "Protocol", help: "transport protocol", choices: ["tcp", "udp"], default: "tcp" },
    vm: { type: "text", picks: "vms", label: "VM", help: "VM to forward to", required: true, refersToVms: true, example: "web1" },
    vmPort: { type: "integer", label: "VM port", help: "port on the VM; defaults to the node port", example: "22" },
    network: {
      type: "text",
      picks: "networks",
      offers: "virtual-networks",
      label: "Network",
      help: "network to forward to; required if the VM is attached to more than one virtual network",
    },
  },
  columns: [
    { label: "Port", cell: formatPort },
    { label: "VM", cell: ({ vm }) => vm },
    { label: "Destination", cell: ({ ip, vmPort }) => `${ip}:${vmPort}` },
    { label: "Network", cell: ({ network }) => network },
  ],
  example: "ssh-web1 --port 2222 --vm web1 --vm-port 22",
  deleteWarning: "The port will be closed. Established connections will end too.",

  schema: objectSchema<Spec>({ name: text, protocol: oneOf("tcp", "udp"), port: wholeNumber, vmPort: wholeNumber, ip: text, vmId: text }),
  toSpec(input, context) {
    const { name, protocol, port, vmPort } = input;
    if (!["", "tcp", "udp"].includes(protocol)) throw invalid("protocol", "expected tcp or udp");
    const { ip, vmId } = findLease(input, context);
    return { name, protocol: protocol === "udp" ? "udp" : "tcp", port, vmPort: vmPort || port, ip, vmId };
  },
  toMessage({ id = "", name, protocol, port, vmPort, ip, vmId, revision = 0 }, { vms, leases, networks }) {
    const network = networks.get(leases.get(ip)?.networkId ?? "")?.name ?? "";
    return { id, name, protocol, port, vmPort, ip, vm: vms.get(vmId)?.definition.name ?? vmId, network, revision };
  },
  validate(forward, { nodes, ceph }) {
    const outOfRange = (["port", "vmPort"] as const).filter((field) => forward[field] < 1 || forward[field] > 65_535);
    const conflict = findPortConflict(forward, nodes.values(), ceph.size > 0);
    return [
      ...outOfRange.map((field) => ({ field, message: `expected 1 to 65535, not ${forward[field]}` })),
      ...(conflict === null ? [] : [{ field: "port", message: `${conflict}; choose another port` }]),
    ];
  },
  checkConflicts(forward, view) {
    if (view.leases.get(forward.ip)?.vmId !== forward.vmId)
      throw new RoostError(
        { kind: "conflict", code: "address-released", reason: `the VM has just released the address ${forward.ip}` },
        "try again",
      );
    const other = listResources(PORT_FORWARD, view).find((row) => row.name !== forward.name && formatPort(row) === formatPort(forward));
    if (other !== undefined)
      throw precondition("port-taken", `port forward ${other.name} already uses ${formatPort(forward)}`, "choose another port");
    if (forward.port === CHALLENGE_PORT && forward.protocol === "tcp" && [...view.certificates.values()].some(takesChallengePort))
      throw precondition("port-taken", "ACME needs 80/tcp for the web UI's certificate", "choose another port");
  },
  summarize: ({ port, protocol, vmPort, vmId }, { vms }) =>
    msg("port-forward", { port, protocol, vmPort, vm: vms.get(vmId)?.definition.name ?? "" }),
};

function findLease({ vm, network }: PortForward__Output, { view, updated, findVm, findNetwork }: SpecContext<PortForward>): Lease {
  const vmId = findVm(vm).id;
  // The old VM's network says nothing about a new VM.
  const networkId = network === "" || (updated.has("vm") && !updated.has("network")) ? null : findNetwork(network).id;
  const leases = sortedRows(view.leases).filter((lease) => lease.vmId === vmId && (networkId === null || lease.networkId === networkId));
  const routed = leases.filter((lease) => view.networks.get(lease.networkId)?.lan === undefined);
  const [first] = routed;
  if (routed.some((lease) => lease.networkId !== first?.networkId))
    throw invalid("network", `required because VM ${vm} is attached to more than one network`);
  if (first !== undefined) return first;
  if (leases[0] === undefined)
    throw invalid(
      "vm",
      `VM ${vm} has no address in ${networkId === null ? "a virtual network" : `network ${network}`}`,
      "list all addresses with `roost lease list`",
    );
  throw invalid(
    "vm",
    `VM ${vm} is on a LAN, which the nodes do not route`,
    `connect to ${leases[0].ip} directly, or forward the port on the LAN's router`,
  );
}
