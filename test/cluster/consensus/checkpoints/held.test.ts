/** What a voter holds for those it gives checkpoints to: its main thread's disk space, which grows with every write as long as it is held. */
import t from "tap";
import { Group, until } from "../group.ts";

t.test("a node that is no voter any more lets go of it as well", async (t) => {
  const group = await Group.create(3);
  t.teardown(() => group.close());
  const gone = group.peers.find((peer) => peer !== group.leader())!;
  const { index, term, membership } = gone;
  gone.send({ kind: "checkpoint", id: "held", index, term, membership });
  await group.change([{ kind: "remove", peerId: gone.peer.peerId }]);
  await until(() => !gone.membership.voters.includes(gone.peer.peerId), "it follows");
  const released = (): boolean => gone.posted.some((message) => message.kind === "release-checkpoint" && message.id === "held");
  t.notOk(released(), "somebody may still come for it");
  gone.aheadMs = 31_000;
  await until(released, "its release");
});
