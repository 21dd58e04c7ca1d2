/** Virtual networks, whose leases come and go with VMs, and firewalls. */
import { oneOf, text, whole } from "../../base/schema.ts";
import { firewallSchema } from "../../model/network/firewall.ts";
import { forwardSchema } from "../../model/network/forward.ts";
import { newNetworkSchema } from "../../model/network/network.ts";
import { command } from "./declaration.ts";

export const NETWORK_COMMANDS = {
  "network.create": command({ network: newNetworkSchema }, { level: 4 }),
  "network.delete": command({ networkId: text }, { level: 4 }),
  "forward.add": command({ networkId: text, vmId: text, forward: forwardSchema }, { level: 4 }),
  "forward.remove": command({ networkId: text, protocol: oneOf("tcp", "udp"), port: whole }, { level: 4 }),
  /** A new one, or in the place of the one of that name. */
  "firewall.set": command({ firewall: firewallSchema }, { level: 4 }),
  "firewall.delete": command({ name: text }, { level: 4 }),
};
