/** Virtual networks, whose leases come and go with VMs, and firewalls. */
import { list, oneOf, optional, text, whole } from "../../base/schema.ts";
import { firewallSchema } from "../../model/network/firewall.ts";
import { forwardSchema } from "../../model/network/forward.ts";
import { fixedAddressSchema, newNetworkSchema } from "../../model/network/network.ts";
import { command } from "./declaration.ts";

export const NETWORK_COMMANDS = {
  "network.create": command({ network: newNetworkSchema }),
  /** What is absent stays as it is. An empty `dns` takes the servers away. */
  "network.change": command({
    networkId: text,
    size: optional(whole),
    fixed: optional(list(fixedAddressSchema)),
    dns: optional(list(text)),
  }),
  "network.delete": command({ networkId: text }),
  "forward.add": command({ networkId: text, vmId: text, forward: forwardSchema }),
  "forward.remove": command({ networkId: text, protocol: oneOf("tcp", "udp"), port: whole }),
  /** A new one, or in the place of the one of that name. */
  "firewall.set": command({ firewall: firewallSchema }),
  "firewall.delete": command({ name: text }),
};
