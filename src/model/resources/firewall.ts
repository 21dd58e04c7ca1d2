/** The resource kind `firewall`. */
import type { Firewall__Output } from "../../gen/roost/v1/network.ts";
import { type Firewall, validateFirewall, firewallSchema, firewallAppliesTo } from "../network/firewall.ts";
import { formatSelector } from "../resource-fields.ts";
import type { ResourceKind } from "../resource.ts";

export const FIREWALL: ResourceKind<Firewall & { revision?: number }, Firewall__Output, Firewall> = {
  name: "firewall",
  plural: "firewalls",
  description: "Firewalls restrict inbound connections to VMs. A VM without a firewall accepts all connections.",
  table: { prefix: "36" },
  // Each node matches every firewall against each of its VMs.
  limit: 1_000,
  scope: { vdc: ({ vdc }) => vdc ?? null },
  permissions: { write: "operator" },
  fields: {
    vms: { type: "list", picks: "vms", label: "VMs", help: "names of the VMs to protect", example: "web1, web2" },
    labels: {
      type: "labels",
      picks: "vm-labels",
      label: "Labels",
      help: "also protect VMs that have all these labels",
      flag: "-l, --label",
      example: "app=web",
    },
    allow: {
      type: "list",
      picks: "firewall-rules",
      label: "Inbound rules",
      help: "traffic to allow: tcp/80, udp/5000-5010, icmp or any; add @CIDR or @KEY=VALUE to restrict the source",
      example: "tcp/80, tcp/22@10.0.0.0/8, icmp",
    },
    vdc: {
      type: "text",
      picks: "vdcs",
      label: "Virtual datacenter",
      help: "vdc that owns it and whose VMs it protects; defaults to the whole cluster, or to your only vdc",
      immutable: true,
    },
  },
  columns: [
    { label: "Applies to", cell: ({ vms, labels }) => formatSelector(vms, labels) },
    { label: "Allows", cell: ({ allow }) => allow.join(" ") || "nothing" },
    { label: "VDC", cell: ({ vdc }) => vdc || "all" },
  ],
  details: ({ matchedVms }) => [["Matched VMs", matchedVms.join(", ") || "none"]],
  example: "web --label app=web --allow tcp/80 tcp/443 tcp/22@10.0.0.0/8",
  deleteWarning: "Its VMs will accept all connections, unless another firewall applies to them.",

  schema: firewallSchema,
  toSpec: ({ name, vdc, vms, labels, allow }) => ({ name, ...(vdc !== "" && { vdc }), vms: vms.toSorted(), labels, allow }),
  toMessage(firewall, view) {
    const { name, vms, labels, allow, revision = 0 } = firewall;
    const matched = [...view.vms.values()].filter(({ definition }) => firewallAppliesTo(firewall, definition));
    return {
      name,
      vdc: firewall.vdc ?? "",
      vms,
      labels,
      allow,
      revision,
      matchedVms: matched.map(({ definition }) => definition.name).toSorted(),
    };
  },
  warnings: ({ matchedVms }) => (matchedVms.length === 0 ? ["no VM matches this firewall yet"] : []),
  validate: validateFirewall,
  summarize: ({ allow }) => `allows ${allow.join(", ") || "nothing"}`,
};
