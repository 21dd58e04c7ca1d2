/** Commands that only level 4 proposes. The resource commands replace them. Delete this file when level 5 becomes the oldest supported level. */
import { list, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import { receiverSchema } from "../../model/health/alert.ts";
import { firewallSchema } from "../../model/network/firewall.ts";
import { forwardedPortSchema } from "../../model/network/port-forward.ts";
import { fixedAddressSchema, newNetworkSchema } from "../../model/network/network.ts";
import { newPolicySchema, policyUpdateSchema } from "../../model/placement/policy.ts";
import { newPoolSchema } from "../../model/storage/pool.ts";
import { quotaChangesSchema } from "../../model/access/vdc.ts";
import { command } from "../define-command.ts";

export const LEVEL_4_COMMANDS = {
  "firewall.set": command({ firewall: firewallSchema }),
  "firewall.delete": command({ name: text }),
  "forward.add": command({ networkId: text, vmId: text, forward: forwardedPortSchema }),
  "forward.remove": command({ networkId: text, protocol: oneOf("tcp", "udp"), port: wholeNumber }),
  "network.create": command({ network: newNetworkSchema }),
  "network.change": command({
    networkId: text,
    size: optional(wholeNumber),
    fixed: optional(list(fixedAddressSchema)),
    dns: optional(list(text)),
  }),
  "network.delete": command({ networkId: text }),
  "policy.create": command({ policy: newPolicySchema }),
  "policy.update": command({ policy: policyUpdateSchema }),
  "policy.delete": command({ policyId: text }),
  "pool.create": command({ pool: newPoolSchema }),
  "pool.delete": command({ name: text }),
  "receiver.set": command({ receiver: receiverSchema }),
  "receiver.delete": command({ name: text }),
  "subscription.create": command({ owner: text, name: text }),
  "subscription.delete": command({ key: text }),
  "vdc.create": command({ name: text, description: optional(text), quota: quotaChangesSchema }),
  "vdc.change": command({ name: text, description: optional(text), quota: quotaChangesSchema }),
  "vdc.delete": command({ name: text }),
};
