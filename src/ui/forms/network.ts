/** Forms about networks, forwards and firewalls. */
import { wholeNumber } from "../../base/whole-number.ts";
import type { Firewall__Output, Forward__Output, Network__Output } from "../../gen/roost/v1/network.ts";
import { roost } from "../shell.ts";
import { choices, chosenBy, deletion, form, type Form, listIn, pairTexts } from "./form.ts";

export function createNetwork(): Form {
  /** The API takes 0 for its default. */
  const number = (field: string, text: string, most: number): number => (text === "" ? 0 : wholeNumber(field, text, 1, most));
  return form({
    title: "Make a network",
    about: "A name is enough: roost chooses free addresses and connects the nodes. With a bridge of the hosts, the VMs are on its LAN.",
    verb: "Make the network",
    fields: {
      name: { label: "Name", placeholder: "back", isNeeded: true },
      base: { label: "VMs get the addresses after", placeholder: "10.20.0.0" },
      size: { label: "How many of those", value: "250" },
      prefix: { label: "Bits of the subnet", placeholder: "24" },
      bridge: { label: "Bridge of the hosts", placeholder: "br0", faults: /bridge/i },
      vlan: { label: "VLAN on that bridge" },
      gateway: { label: "Gateway" },
      dns: { label: "DNS servers", faults: /dns/ },
    },
    call: ({ name, base, size, prefix, bridge, vlan, gateway, dns }) => ({
      method: "POST",
      path: "/networks",
      body: {
        name,
        base,
        size: number("size", size, 2 ** 24),
        prefix: number("prefix", prefix, 32),
        hostBridge: bridge,
        vlan: number("vlan", vlan, 4_094),
        gateway,
        dns: listIn(dns),
      },
    }),
    command: ({ name, dns, ...flags }) =>
      roost(["network", "create", name], {
        ...Object.fromEntries(Object.entries(flags).filter(([, text]) => text !== "")),
        dns: listIn(dns),
      }),
  });
}

export function changeNetwork({ id, name, size, fixed, dns }: Network__Output): Form {
  const now = { size: String(size), dns: dns.join(", ") };
  const changed = ({ size = now.size, dns = "" }: Record<string, string>) => ({
    size: size === now.size ? 0 : wholeNumber("size", size, 1, 2 ** 24),
    dns: dns === now.dns ? [] : listIn(dns),
    clearDns: dns === "" && now.dns !== "",
  });
  return {
    title: `Change network ${name}`,
    about: "Its VMs keep their addresses.",
    verb: "Change the network",
    edits: true,
    fields: {
      ...(fixed.length > 0 ? {} : { size: { label: "How many addresses", value: now.size } }),
      dns: { label: "DNS servers", value: now.dns, placeholder: "the usual ones", faults: /dns/ },
    },
    call: (values) => ({ method: "PATCH", path: `/networks/${id}`, body: changed(values) }),
    command(values) {
      const { size, dns, clearDns } = changed(values);
      return roost(["network", "set", name], { size: size > 0 && String(size), dns: clearDns ? "default" : dns });
    },
  };
}

export function deleteNetwork({ id, name }: Network__Output): Form {
  return deletion(`network ${name}`, "Its bridges are taken from all nodes.", `/networks/${id}`, ["network", "delete", name]);
}

/** @param networks those that can have forwards */
export function addForward(networks: readonly string[]): Form {
  return form({
    title: "Forward a port",
    about: "A port of every node leads to a port of a VM, wherever the VM runs.",
    verb: "Forward it",
    fields: {
      port: { label: "Port of the nodes", placeholder: "2222", isNeeded: true },
      protocol: { label: "Protocol", options: { tcp: "TCP", udp: "UDP" } },
      vm: { label: "VM", placeholder: "web1", isNeeded: true },
      vmPort: { label: "Its port", placeholder: "22", isNeeded: true, faults: /vm_?port/i },
      network: { label: "Network", options: choices(networks), ...(networks.includes("default") ? { value: "default" } : {}) },
    },
    call: ({ network, port, protocol, vm, vmPort }) => ({
      method: "POST",
      path: `/networks/${network}/forwards`,
      body: { protocol, port: wholeNumber("port", port, 1, 65_535), vm, vmPort: wholeNumber("vmPort", vmPort, 1, 65_535) },
    }),
    command: ({ network, port, protocol, vm, vmPort }) =>
      roost(["network", "forward", "add", network, `${port}:${vm}:${vmPort}/${protocol}`]),
  });
}

export function removeForward({ network, port, protocol, vm, vmPort }: Omit<Forward__Output, "ip">): Form {
  return deletion(
    `forward ${port}/${protocol}`,
    `Port ${vmPort} of ${vm} is not reached by the nodes any more. Open connections go on.`,
    `/networks/${network}/forwards/${protocol}/${port}`,
    ["network", "forward", "remove", network, `${port}/${protocol}`],
  );
}

/** @param firewall null: a new one */
export function setFirewall(firewall: Firewall__Output | null): Form {
  const firewallOf = ({ name = firewall?.name ?? "", vms = "", allow = "" }: Record<string, string>) => {
    const { named, labels } = chosenBy("vms", vms);
    return { name, vms: named, labels, allow: listIn(allow) };
  };
  return {
    title: firewall === null ? "Make a firewall" : `Change firewall ${firewall.name}`,
    about: "Only what it lets in may begin a connection to its VMs. It replaces a firewall with the same name.",
    verb: firewall === null ? "Make the firewall" : "Change the firewall",
    ...(firewall === null ? {} : { edits: true }),
    fields: {
      ...(firewall === null ? { name: { label: "Name", placeholder: "web", isNeeded: true } } : {}),
      vms: {
        label: "For VMs, by name or label",
        value: [...(firewall?.vms ?? []), ...pairTexts(firewall?.labels ?? {})].join(", "),
        placeholder: "web1, app=web",
        isNeeded: true,
        faults: /vms|label/,
      },
      allow: { label: "Lets in", value: firewall?.allow.join(", ") ?? "", placeholder: "tcp/80, tcp/22@10.0.0.0/8, icmp", isWide: true },
    },
    call: (values) => ({ method: "PUT", path: "/firewalls", body: { firewall: firewallOf(values) } }),
    command(values) {
      const { name, vms, labels, allow } = firewallOf(values);
      return roost(["firewall", "set", name], { vms: vms.join() || false, label: pairTexts(labels), allow });
    },
  };
}

export function deleteFirewall({ name }: Firewall__Output): Form {
  const about = "Its VMs are open to all, unless another firewall is for them.";
  return deletion(`firewall ${name}`, about, `/firewalls/${name}`, ["firewall", "delete", name]);
}
