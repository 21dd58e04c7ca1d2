/** The resource kind `firewall`. */
import type { Firewall__Output } from "../../gen/roost/v1/network.ts";
import { ACTIONS, deniesByDefault, describeDirection, type Firewall, firewallSchema, validateFirewall } from "../network/firewall.ts";
import { formatSelector } from "../resource-fields.ts";
import type { ResourceKind } from "../resource.ts";
import { msg } from "../messages/message.ts";
import { listSelectedVms } from "../vm/selector.ts";

export const FIREWALL: ResourceKind<Firewall & { id?: string; revision?: number }, Firewall__Output, Firewall> = {
  name: "firewall",
  plural: "firewalls",
  description: "Firewalls restrict the inbound and outbound traffic of VMs. A VM without a firewall is unrestricted.",
  table: { prefix: "36", keyedByName: true },
  onRecovery: "keep",
  // Each node matches every firewall against each of its VMs.
  limit: 1_000,
  scope: { vdc: ({ vdc }) => vdc ?? null },
  permissions: { write: "operator" },
  fields: {
    vms: { type: "list", picks: "vms", label: "VMs", help: "names of the VMs to protect, or * for all", example: "web1, web2" },
    labels: {
      type: "labels",
      picks: "vm-labels",
      label: "Labels",
      help: "also protect VMs that have all these labels",
      flag: "-l, --selector",
      example: "app=web",
    },
    allow: {
      type: "list",
      picks: "firewall-rules",
      label: "Allow inbound",
      help: "inbound traffic to allow: tcp/80, udp/5000-5010, icmp, vrrp, a protocol number or any; add @CIDR or @KEY=VALUE to restrict the source",
      example: "tcp/80, tcp/22@10.0.0.0/8, icmp",
    },
    deny: { type: "list", picks: "firewall-rules", label: "Deny inbound", help: "inbound traffic to drop, whatever any firewall allows" },
    allowOutbound: {
      type: "list",
      picks: "outbound-rules",
      label: "Allow outbound",
      help: "outbound traffic to allow; add @CIDR or @KEY=VALUE to restrict the destination",
    },
    denyOutbound: {
      type: "list",
      picks: "outbound-rules",
      label: "Deny outbound",
      help: "outbound traffic to drop, whatever any firewall allows",
    },
    defaultInbound: {
      type: "text",
      choices: ACTIONS,
      label: "Other inbound traffic",
      help: "action for inbound traffic that no rule matches; deny unless set",
    },
    defaultOutbound: {
      type: "text",
      choices: ACTIONS,
      label: "Other outbound traffic",
      help: "action for outbound traffic that no rule matches; the first outbound allow rule sets it to deny",
    },
    vdc: {
      type: "text",
      picks: "vdcs",
      label: "Virtual datacenter",
      help: "vdc that owns it and whose VMs it protects; defaults to the whole cluster, or to your only vdc",
      immutable: true,
    },
  },
  advancedFields: ["deny", "allowOutbound", "denyOutbound", "defaultInbound", "defaultOutbound"],
  questions: {
    "Applies to": { "Some VMs": { allows: ["vms", "labels"] }, "All VMs": { sets: { vms: "*" } } },
  },
  columns: [
    { label: "Applies to", cell: ({ vms, labels }) => formatSelector(vms, labels) || "no VMs" },
    { label: "Inbound", cell: (firewall) => describeDirection(firewall, "inbound") },
    { label: "Outbound", cell: (firewall) => describeDirection(firewall, "outbound") },
    { label: "VDC", cell: ({ vdc }) => vdc || "all" },
  ],
  details: ({ matchedVms }) => [["Matched VMs", matchedVms.join(", ") || "none"]],
  example: "web --selector app=web --allow tcp/80 tcp/443 tcp/22@10.0.0.0/8",
  deleteWarning: "Its VMs will be unrestricted, unless another firewall applies to them.",

  schema: firewallSchema,
  toSpec({ name, vdc, vms, labels, allow, deny, allowOutbound, denyOutbound, defaultInbound, defaultOutbound: typed }) {
    // The default is stored, so that removing the last allow rule does not allow everything.
    const defaultOutbound = typed || (allowOutbound.length > 0 ? "deny" : "");
    const optional = Object.entries({ vdc, deny, allowOutbound, denyOutbound, defaultInbound, defaultOutbound });
    return { name, vms: vms.toSorted(), labels, allow, ...Object.fromEntries(optional.filter(([, value]) => value.length > 0)) };
  },
  toMessage(firewall, view) {
    const { id = "", name, vms, labels, allow, revision = 0 } = firewall;
    const matched = listSelectedVms(view.vms, firewall);
    return {
      id,
      name,
      vdc: firewall.vdc ?? "",
      vms,
      labels,
      allow,
      deny: firewall.deny ?? [],
      allowOutbound: firewall.allowOutbound ?? [],
      denyOutbound: firewall.denyOutbound ?? [],
      defaultInbound: (firewall.defaultInbound ?? "") as Firewall__Output["defaultInbound"],
      defaultOutbound: (firewall.defaultOutbound ?? "") as Firewall__Output["defaultOutbound"],
      revision,
      matchedVms: matched.map(({ definition }) => definition.name).toSorted(),
    };
  },
  warnings: (firewall) => [
    ...(firewall.matchedVms.length === 0 ? ["no VM matches this firewall yet"] : []),
    ...(firewall.allow.length === 0 &&
    firewall.defaultInbound === "" &&
    firewall.deny.length + firewall.allowOutbound.length + firewall.denyOutbound.length > 0
      ? ["this firewall also denies all inbound connections; to apply only its rules, set `--default-inbound allow`"]
      : []),
    ...(firewall.allowOutbound.length > 0 && !deniesByDefault(firewall, "outbound")
      ? ["all other outbound traffic is allowed too; to restrict it, set `--default-outbound deny`"]
      : []),
  ],
  validate: (firewall) => validateFirewall(firewall),
  summarize: (firewall) => msg("firewall", { firewall }),
};
