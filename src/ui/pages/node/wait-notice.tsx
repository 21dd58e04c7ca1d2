/** What the cluster waits for before it proceeds with a node. */
import type { JSX } from "preact";
import type { GetNodeResponse__Output } from "../../../gen/roost/v1/node.ts";
import { type Node, PERIODIC, useQuery } from "../../client/store.ts";
import { Prose } from "../../components/basics.tsx";

/** Fetched separately, because it changes over time without an event. */
export function WaitNotice({ node }: { node: Node }): JSX.Element | null {
  const path = node.state === "ready" && node.parkedUntilMs === 0 ? "" : `/nodes/${node.id}?fields=node.waitingFor`;
  const waitingFor = useQuery<GetNodeResponse__Output>(path, [PERIODIC, "node", "fence"]).value.value?.node?.waitingFor ?? "";
  if (waitingFor === "") return null;
  return (
    <p class="note">
      <b class="st wait">Status:</b> <Prose text={`waiting for ${waitingFor}`} />
    </p>
  );
}
