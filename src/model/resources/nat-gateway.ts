/** The resource kind `nat-gateway`. */
import { precondition, type Violation } from "../../base/errors.ts";
import { objectSchema, optional, text } from "../../base/schema.ts";
import { msg } from "../messages/message.ts";
import type { NatGateway__Output } from "../../gen/roost/v1/nat.ts";
import { describeEdge, EDGE_COLUMNS, edgeDetails } from "../edge/info.ts";
import { checkTranslation, findHeldAddress, type NatGateway, validateNetworkUse } from "../edge/nat.ts";
import { getNetworkVdc } from "../network/tenancy.ts";
import { VDC_FIELD } from "../resource-fields.ts";
import { type ResourceKind, sortedRows } from "../resource.ts";
import type { View } from "../view.ts";

type Spec = Omit<NatGateway, "revision">;

export const NAT_GATEWAY: ResourceKind<NatGateway, NatGateway__Output, Spec> = {
  name: "nat-gateway",
  plural: "nat-gateways",
  description:
    "A NAT gateway sends a virtual network's outbound traffic through one LAN address, so that connections survive live migration.",
  table: { prefix: "71" },
  onRecovery: "keep",
  limit: 1_000,
  scope: { vdc: ({ vdc }) => vdc },
  permissions: { write: "operator" },
  fields: {
    network: {
      type: "text",
      picks: "networks",
      offers: "virtual-networks",
      label: "Network",
      help: "virtual network whose VMs use it",
      required: true,
      immutable: true,
    },
    lan: {
      type: "text",
      picks: "networks",
      offers: "lans",
      label: "LAN",
      help: "bridged network to take the address from",
      required: true,
      immutable: true,
    },
    ip: { type: "text", label: "IP address", help: "address in the LAN's range; defaults to a free one", immutable: true },
    vdc: VDC_FIELD,
  },
  advancedFields: ["ip", "vdc"],
  columns: [
    { label: "Address", cell: ({ ip }) => ip },
    { label: "Network", cell: ({ network }) => network },
    { label: "LAN", cell: ({ lan }) => lan },
    ...EDGE_COLUMNS,
    { label: "VDC", cell: ({ vdc }) => vdc, wide: true },
  ],
  details: ({ edge }) => edgeDetails(edge),
  example: "out --network default --lan lan",
  deleteWarning: "Open outbound connections will break. New ones will use the address of each VM's node.",

  schema: objectSchema<Spec>({ id: text, name: text, vdc: text, networkId: text, lanId: text, ip: optional(text) }),
  toSpec: ({ name, network, lan, ip, vdc }, { before, newId, findNetwork }) => ({
    id: before?.id ?? newId(),
    name,
    vdc,
    networkId: findNetwork(network).id,
    lanId: findNetwork(lan).id,
    ...(ip !== "" && { ip }),
  }),
  toMessage: ({ id, name, vdc, networkId, lanId, revision = 0 }, view) => ({
    id,
    name,
    vdc,
    network: view.networks.get(networkId)?.name ?? networkId,
    lan: view.networks.get(lanId)?.name ?? lanId,
    ip: findHeldAddress(view, id, lanId),
    edge: describeEdge(view, id) ?? null,
    revision,
  }),
  validate: (spec, view) => [...validateNetworkUse(view, spec.vdc, spec.lanId, "lan"), ...validateNetworks(spec, view)],
  checkConflicts({ id, networkId }, view) {
    const other = sortedRows(view.natGateways).find((one) => one.id !== id && one.networkId === networkId);
    if (other !== undefined)
      throw precondition("has-nat-gateway", `network ${view.networks.get(networkId)?.name} already has NAT gateway ${other.name}`);
  },
  addresses: ({ networkId, lanId, ip }) => [
    { networkId: lanId, field: "ip", ...(ip !== undefined && { ip }) },
    { networkId, field: "network" },
  ],
  isAppliedLast: () => true,
  edge: ({ networkId }) => ({ sources: { [networkId]: ["0.0.0.0/0"] } }),
  summarize: ({ networkId, lanId }, { networks }) =>
    msg("nat-gateway", { network: networks.get(networkId)?.name ?? "", lan: networks.get(lanId)?.name ?? "" }),
};

function validateNetworks({ vdc, networkId, lanId }: Spec, view: View): Violation[] {
  const network = view.networks.get(networkId);
  const lan = view.networks.get(lanId);
  if (lan !== undefined && lan.lan === undefined) return [{ field: "lan", message: `network ${lan.name} has no host bridge` }];
  // It carries the traffic of all VMs in the network, so being allowed to use the network is not enough.
  if (network !== undefined && getNetworkVdc(network) !== vdc)
    return [{ field: "network", message: `network ${network.name} does not belong to vdc ${vdc}` }];
  const message = checkTranslation(view, lanId, networkId);
  return message === null ? [] : [{ field: "network", message }];
}
