/** Carries a call's lost protection over gRPC. */
import grpc from "@grpc/grpc-js";
import { messageType } from "./message-types.ts";
import type { ProtectionLoss } from "./protection-losses.ts";

const TRAILER = "roost-protection-losses-bin";
/** Many clients refuse trailers of more than 8 KiB, and Base64 adds a third. */
const MAX_BYTES = 5_000;

/** If they do not fit, the last name of each loss stands for those that are left out, such as `90 other VMs`. */
export function toLossTrailers(losses: readonly ProtectionLoss[]): grpc.Metadata {
  const type = messageType("roost.v1.ProtectionLosses");
  const encode = (shown: readonly ProtectionLoss[]): Uint8Array => type.encode({ losses: shown }).finish();
  const trailers = new grpc.Metadata();
  if (losses.length === 0) return trailers;
  let shown = encode(losses).length <= MAX_BYTES ? losses : losses.map(shorten);
  while (encode(shown).length > MAX_BYTES) shown = shown.slice(0, shown.length >> 1);
  trailers.set(TRAILER, Buffer.from(encode(shown)));
  return trailers;
}

function shorten(loss: ProtectionLoss): ProtectionLoss {
  const { vms, action } = loss;
  return { ...loss, vms: vms.length <= 4 ? vms : [...vms.slice(0, 3), `${vms.length - 3} other VMs`], action: action.slice(0, 300) };
}

export function readLossTrailers(trailers: grpc.Metadata): ProtectionLoss[] {
  const [bytes] = trailers.get(TRAILER);
  if (!(bytes instanceof Buffer)) return [];
  const type = messageType("roost.v1.ProtectionLosses");
  return type.toObject(type.decode(bytes), { defaults: true })["losses"] as ProtectionLoss[];
}
