/** The resource kind `cluster-address`. */
import { precondition } from "../../base/errors.ts";
import { joinHostPort, parseAddress, webPort } from "../../base/host-port.ts";
import { objectSchema, text } from "../../base/schema.ts";
import { msg } from "../messages/message.ts";
import type { ClusterAddress__Output } from "../../gen/roost/v1/cluster_address.ts";
import { type ClusterAddress, describeAddressUse } from "../edge/cluster-address.ts";
import { describeEdge, EDGE_COLUMNS, edgeDetails } from "../edge/info.ts";
import { formatIp, parseIp } from "../network/ipv4.ts";
import type { ResourceKind } from "../resource.ts";

type Spec = Omit<ClusterAddress, "revision">;

/** It needs a dot, because nodes authenticate each other by names without one. */
export const DNS_NAME = /^(?=.{1,253}$)(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z](?:[a-z0-9-]{0,61}[a-z0-9])?$/;

export const CLUSTER_ADDRESS: ResourceKind<ClusterAddress, ClusterAddress__Output, Spec> = {
  name: "cluster-address",
  plural: "cluster-addresses",
  command: "cluster address",
  description: "A cluster address is one IP address for the API and the web UI. It moves to another node when its node fails.",
  table: { prefix: "75" },
  onRecovery: "keep",
  limit: 1,
  scope: "cluster",
  permissions: { write: "admin" },
  fields: {
    ip: {
      type: "text",
      label: "IP address",
      help: "unused IPv4 address in the nodes' subnet",
      required: true,
      immutable: true,
      example: "192.168.1.10",
    },
    dnsName: { type: "text", label: "DNS name", help: "name to add to the nodes' certificates", example: "roost.example.org" },
  },
  columns: [{ label: "Address", cell: ({ ip }) => ip }, ...EDGE_COLUMNS, { label: "Web UI", cell: ({ url }) => url }],
  details: ({ apiAddress, dnsName, edge }) => [["API", apiAddress], ["DNS name", dnsName], ...edgeDetails(edge)],
  example: "main --ip 192.168.1.10",
  deleteWarning: "Clients that use it will be disconnected. The API and the web UI stay available at each node's own address.",

  schema: objectSchema<Spec>({ id: text, name: text, ip: text, dnsName: text }),
  toSpec: ({ name, ip, dnsName }, { before, newId }) => ({ id: before?.id ?? newId(), name, ip, dnsName: dnsName.toLowerCase() }),
  toMessage({ id, name, ip, dnsName, revision = 0 }, view) {
    const port = parseAddress(view.nodes.get(view.edges.get(id)?.nodeId ?? "")?.apiAddress ?? "")?.port;
    const apiAddress = port === undefined ? "" : joinHostPort(dnsName || ip, port);
    const url = port === undefined ? "" : `https://${joinHostPort(dnsName || ip, webPort(port))}`;
    return { id, name, ip, dnsName, apiAddress, url, edge: describeEdge(view, id) ?? null, revision };
  },
  validate: ({ ip, dnsName }) => [
    ...(formatIp(parseIp(ip) ?? 0) === ip ? [] : [{ field: "ip", message: "expected an IPv4 address without a prefix length" }]),
    ...(dnsName === "" || DNS_NAME.test(dnsName) ? [] : [{ field: "dnsName", message: "expected a name such as roost.example.org" }]),
  ],
  checkConflicts({ ip }, view, before) {
    const use = before?.ip === ip ? null : describeAddressUse(view, ip);
    if (use !== null) throw precondition("cluster-address-unusable", `${ip} ${use}`, "choose an address that is not in use");
  },
  addresses: () => [],
  edge: ({ ip }) => ({ hostIp: ip }),
  summarize: ({ ip }) => msg("cluster-address", { ip }),
};
