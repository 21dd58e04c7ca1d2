/** Shortcuts on a VM's Network tab that change one thing about a firewall. */
import type { Firewall__Output } from "../../gen/roost/v1/network.ts";
import type { Vm } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatNames } from "../format/text.ts";
import { fromRuleRow, PROTOCOLS } from "../view-models/firewall-rules.ts";
import { choices, type Form } from "./form.ts";

type Update = { firewall: Firewall__Output; field: "vms" | "allow"; list: string[] };

function updateFirewall(
  parts: Pick<Form, "title" | "about" | "verb" | "fields">,
  toUpdate: (values: Record<string, string>) => Update,
): Form {
  return {
    ...parts,
    call(values) {
      const { firewall, field, list } = toUpdate(values);
      return { method: "PATCH", path: `/firewalls/${firewall.name}`, body: { [field]: list, ifRevision: firewall.revision } };
    },
    command(values) {
      const { firewall, field, list } = toUpdate(values);
      return formatCommand(["firewall", "set", firewall.name], { [field]: list.join(",") || "none" });
    },
    warnings: ({ warnings }: { warnings: string[] }) => warnings,
  };
}

export function addFirewallRule(firewall: Firewall__Output): Form {
  const fields = {
    protocol: { label: "Protocol", options: PROTOCOLS },
    ports: { label: "Ports", placeholder: "All ports", help: "TCP and UDP only, such as 80, 443 or 5000-5010", faults: /allow/ },
    source: { label: "Source", placeholder: "Anywhere", help: "An IP address, a CIDR block, or a VM label such as app=web", isWide: true },
  } as const;
  const about = `Allows matching inbound connections to ${formatNames(firewall.matchedVms)}.`;
  const parts = { title: `Add a rule to firewall ${firewall.name}`, about, verb: "Add rule", fields };
  return updateFirewall(parts, ({ protocol = "", ports = "", source = "" }) => ({
    firewall,
    field: "allow",
    list: [...new Set([...firewall.allow, ...fromRuleRow({ protocol, ports, source })])],
  }));
}

export function removeFirewallRule(firewall: Firewall__Output, rule: string): Form {
  const about = `This affects ${formatNames(firewall.matchedVms)}.`;
  const parts = { title: `Remove rule ${rule} from firewall ${firewall.name}`, about, verb: "Remove rule", fields: {} };
  return updateFirewall(parts, () => ({ firewall, field: "allow", list: firewall.allow.filter((other) => other !== rule) }));
}

export function attachFirewall(vm: Vm, firewalls: readonly Firewall__Output[]): Form {
  const fields = { firewall: { label: "Firewall", options: choices(firewalls.map(({ name }) => name)), isWide: true } } as const;
  const about = "The VM will only accept connections that one of its firewalls allows.";
  return updateFirewall({ title: `Attach a firewall to ${vm.name}`, about, verb: "Attach firewall", fields }, (values) => {
    const firewall = firewalls.find(({ name }) => name === values["firewall"])!;
    return { firewall, field: "vms", list: [...firewall.vms, vm.name] };
  });
}

export function detachFirewall(vm: Vm, firewall: Firewall__Output): Form {
  const about = "The firewall continues to apply to its other VMs.";
  const parts = { title: `Detach firewall ${firewall.name} from ${vm.name}`, about, verb: "Detach firewall", fields: {} };
  return updateFirewall(parts, () => ({ firewall, field: "vms", list: firewall.vms.filter((name) => name !== vm.name) }));
}
