/** Shortcuts on a VM's Network tab that change one thing about a firewall. */
import type { Firewall__Output } from "../../gen/roost/v1/network.ts";
import { invalid } from "../../base/errors.ts";
import { toYamlKey } from "../../base/text/input-shape.ts";
import { RULE_LISTS, type RuleRef } from "../../model/network/firewall.ts";
import type { Vm } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatNames } from "../format/text.ts";
import { BY_NUMBER, checkRuleRow, fromRuleRow, PROTOCOLS } from "../view-models/firewall-rules.ts";
import { choices, type Form } from "./form.ts";

type Texts = Record<string, string>;
type Update = { firewall: Firewall__Output; field: "vms" | (typeof RULE_LISTS)[number]["field"]; list: string[] };

function updateFirewall(parts: Pick<Form, "title" | "about" | "verb" | "fields">, toUpdate: (values: Texts) => Update): Form {
  return {
    ...parts,
    call(values) {
      const { firewall, field, list } = toUpdate(values);
      return { method: "PATCH", path: `/firewalls/${firewall.id}`, body: { [field]: list, ifRevision: firewall.revision } };
    },
    command(values) {
      const { firewall, field, list } = toUpdate(values);
      return formatCommand(["firewall", "set", firewall.name], { [toYamlKey(field)]: list.join(",") || "none" });
    },
  };
}

function describeReach({ matchedVms }: Firewall__Output): string {
  return matchedVms.length === 0 ? "The firewall applies to no VM yet." : `This affects ${formatNames(matchedVms)}.`;
}

export function addFirewallRule(firewall: Firewall__Output): Form {
  const actions = { allow: "Allow inbound", deny: "Deny inbound", allowOutbound: "Allow outbound", denyOutbound: "Deny outbound" };
  const isNumbered = ({ protocol }: Texts): boolean => protocol === BY_NUMBER;
  const fields = {
    action: { label: "Action", options: actions, isWide: true },
    protocol: { label: "Protocol", options: PROTOCOLS },
    ports: {
      label: "Ports",
      placeholder: "All ports",
      help: "Such as 80, 443 or 5000-5010. With Any, they apply to TCP and UDP",
      faults: /allow|deny/,
      isShown: (values: Texts) => !isNumbered(values),
    },
    number: { label: "IP protocol number", placeholder: "1 to 255", isNeeded: true, faults: /allow|deny/, isShown: isNumbered },
    source: {
      label: "Source or destination",
      placeholder: "Anywhere",
      help: "An IP address, a CIDR block, or a VM label such as app=web",
      isWide: true,
    },
  } as const;
  const about = `${describeReach(firewall)} Deny rules take precedence over allow rules.`;
  const parts = { title: `Add a rule to firewall ${firewall.name}`, about, verb: "Add rule", fields };
  return updateFirewall(parts, (values) => {
    const field = values["action"] as keyof typeof actions;
    const portsKey = isNumbered(values) ? "number" : "ports";
    const row = { protocol: values["protocol"] ?? "", ports: values[portsKey] ?? "", source: values["source"] ?? "" };
    const problem = checkRuleRow(row);
    if (problem !== null) throw invalid(portsKey, problem);
    return { firewall, field, list: [...new Set([...firewall[field], ...fromRuleRow(row)])] };
  });
}

export function removeFirewallRule(firewall: Firewall__Output, { direction, action, rule }: RuleRef): Form {
  const { field } = RULE_LISTS.find((list) => list.direction === direction && list.action === action)!;
  const about = describeReach(firewall);
  const parts = { title: `Remove rule ${rule} from firewall ${firewall.name}`, about, verb: "Remove rule", fields: {} };
  return updateFirewall(parts, () => ({ firewall, field, list: firewall[field].filter((other) => other !== rule) }));
}

/** Adds the allow rule that a path lacks, or removes the deny rule that blocks it. */
export function unblockPath(firewall: Firewall__Output, fix: Omit<RuleRef, "firewall">): Form {
  if (fix.action === "deny") return removeFirewallRule(firewall, { ...fix, firewall: firewall.name });
  const [traffic, source = "anywhere"] = fix.rule.split("@");
  const about = `This adds a rule to firewall ${firewall.name}, which applies to ${formatNames(firewall.matchedVms)}.`;
  const parts = { title: `Allow ${traffic} from ${source}`, about, verb: "Add rule", fields: {} };
  return updateFirewall(parts, () => ({ firewall, field: "allow", list: [...firewall.allow, fix.rule] }));
}

export function attachFirewall(vm: Vm, firewalls: readonly Firewall__Output[]): Form {
  const fields = { firewall: { label: "Firewall", options: choices(firewalls.map(({ name }) => name)), isWide: true } } as const;
  const about = "The firewall's rules will apply to the VM, together with those of its other firewalls.";
  return updateFirewall({ title: `Attach a firewall to ${vm.name}`, about, verb: "Attach firewall", fields }, (values) => {
    const firewall = firewalls.find(({ name }) => name === values["firewall"])!;
    return { firewall, field: "vms", list: [...firewall.vms, vm.name] };
  });
}

export function detachFirewall(vm: Vm, firewall: Firewall__Output): Form {
  const about = "The firewall keeps its rules and any other VMs, so you can attach it again.";
  const parts = { title: `Detach firewall ${firewall.name} from ${vm.name}`, about, verb: "Detach firewall", fields: {} };
  return updateFirewall(parts, () => ({ firewall, field: "vms", list: firewall.vms.filter((name) => name !== vm.name) }));
}
