/** The age that a stale read reports: the time since the state was last known to have all committed entries. */
import t from "tap";
import { StatusPublisher } from "../../../../src/cluster/consensus/thread/status.ts";
import { EMPTY_MEMBERSHIP } from "../../../../src/model/cluster/membership.ts";
import { ManualClock } from "../../../support/fakes/manual-clock.ts";

t.test("the state's age counts from when it was last known to be up to date", (t) => {
  const clock = new ManualClock();
  const status = new StatusPublisher({ clock, leadsAloneMs: 2_000, post: () => {} });
  const heard = 0;
  const complete = 1;
  const agoMs = (which: number): number => clock.monotonicMs() - new Float64Array(status.freshness)[which]!;
  const HOUR_MS = 3_600_000;
  t.ok(Number.isNaN(agoMs(complete)), "never");
  status.onLeaderContact(10, 10);
  clock.advance(100);
  status.onLeaderContact(10, null);
  t.equal(agoMs(complete), 100, "as of the append that told it");
  for (let beat = 0; beat < 10; beat++) {
    clock.advance(100);
    status.onLeaderContact(10, null);
  }
  t.ok(agoMs(complete) <= 200, "while nothing happens it stays young");

  clock.advance(HOUR_MS);
  status.onLeaderContact(10, null);
  t.equal(agoMs(heard), 0);
  t.ok(agoMs(complete) >= HOUR_MS, "cut off for an hour, it is old, whoever is heard again");
  clock.advance(10);
  status.onLeaderContact(10, 500);
  for (const applied of [20, 100, 499]) {
    clock.advance(100);
    status.onLeaderContact(applied, null);
    status.onLeaderContact(applied, 510);
    t.ok(agoMs(complete) >= HOUR_MS, `still at ${applied}`);
  }
  clock.advance(100);
  status.onLeaderContact(510, 511);
  clock.advance(100);
  status.onLeaderContact(511, 512);
  t.ok(agoMs(complete) <= 200, "it has caught up");

  const standing = { term: 2, role: "leader", lead: 1, membership: EMPTY_MEMBERSHIP };
  status.update({ ...standing, leading: true });
  clock.advance(HOUR_MS);
  status.update({ ...standing, role: "follower", lead: 0, leading: false });
  t.equal(agoMs(complete), 2_000, "who has just led is hardly behind");
  status.onLeaderContact(600, null);
  t.equal(agoMs(complete), 2_000, "whatever was heard before that");
  t.end();
});
