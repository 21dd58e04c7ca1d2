import { wholeNumber } from "../../base/whole-number.ts";
import { roost } from "../shell.ts";
import { form, type Form, listIn } from "./form.ts";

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
