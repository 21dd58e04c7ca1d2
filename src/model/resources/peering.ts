/** The resource kind `peering`: one vdc's consent to routing with another. */
import { invalid, precondition } from "../../base/errors.ts";
import { objectSchema, text } from "../../base/schema.ts";
import { msg } from "../messages/message.ts";
import type { Peering__Output } from "../../gen/roost/v1/vdc.ts";
import { vdcExists } from "../access/vdc.ts";
import { arePeers } from "../network/tenancy.ts";
import { VDC_FIELD } from "../resource-fields.ts";
import { type ResourceKind, sortedRows } from "../resource.ts";

export interface Peering {
  id?: string;
  name: string;
  vdc: string;
  peer: string;
  revision?: number;
}

type Spec = Omit<Peering, "id" | "revision">;

/** Each one is a rule that the vdc's routed packets may have to pass. */
const MAX_PER_VDC = 64;

export const PEERING: ResourceKind<Peering, Peering__Output, Spec> = {
  name: "peering",
  plural: "peerings",
  description: "Peerings allow routing between the networks of two vdcs. Each of the two must create one that names the other.",
  table: { prefix: "74", keyedByName: true },
  onRecovery: "keep",
  limit: 4_000,
  // The other side sees the request.
  scope: { vdc: ({ vdc }) => vdc, sharedWith: ({ peer }) => [peer] },
  permissions: { write: "operator" },
  fields: {
    peer: {
      type: "text",
      picks: "vdcs",
      refersTo: "vdcs",
      label: "Peer",
      help: "vdc to route to and from",
      required: true,
      immutable: true,
      example: "billing",
    },
    vdc: VDC_FIELD,
  },
  columns: [
    { label: "VDC", cell: ({ vdc }) => vdc },
    { label: "Peer", cell: ({ peer }) => peer },
    { label: "State", cell: ({ active, peer }) => (active ? "active" : `waiting for ${peer}`) },
  ],
  example: "shop-billing --vdc shop --peer billing",
  deleteWarning: "Traffic between the two vdcs will stop, including established connections.",

  schema: objectSchema<Spec>({ name: text, vdc: text, peer: text }),
  toSpec: ({ name, vdc, peer }) => ({ name, vdc, peer }),
  toMessage: ({ id = "", name, vdc, peer, revision = 0 }, view) => ({ id, name, vdc, peer, active: arePeers(view, vdc, peer), revision }),
  warnings: ({ active, vdc, peer }) =>
    active
      ? []
      : [`nothing is routed until an operator of ${peer} runs \`roost peering create ${peer}-${vdc} --vdc ${peer} --peer ${vdc}\``],
  validate: ({ vdc, peer }) => (vdc === peer ? [{ field: "peer", message: `expected a vdc other than ${vdc}` }] : []),
  checkConflicts({ name, vdc, peer }, view) {
    if (!vdcExists(view, peer)) throw invalid("peer", `vdc ${JSON.stringify(peer)} not found`);
    const others = sortedRows(view.peerings).filter((other) => other.vdc === vdc && other.name !== name);
    const twin = others.find((other) => other.peer === peer);
    if (twin !== undefined) throw precondition("peering-exists", `peering ${twin.name} already connects ${vdc} to ${peer}`);
    if (others.length >= MAX_PER_VDC) {
      const hint = "delete one with `roost peering delete NAME`";
      throw precondition("too-many-peerings", `vdc ${vdc} already has ${MAX_PER_VDC} peerings`, hint);
    }
  },
  summarize: ({ vdc, peer }) => msg("peering", { vdc, peer }),
};
