/**
 * One guard of docs/design/never-twice.md taken away at a time: some seed must then show two copies, or a broken promise where another
 * guard still holds what this one held; else the simulation proves nothing about it. Where it is taken away: look for the name in
 * test/sim/ha*.ts.
 */
export const HA_MUTATIONS = [
  { name: "skip-margin", takes: "the margin in the wait before an expiry", seed: 67 },
  { name: "count-from-ack", takes: "counting deadlines from the heartbeat instead of its acknowledgement", seed: 59 },
  { name: "ack-without-quorum", takes: "the quorum round before an acknowledgement", seed: 8 },
  { name: "ack-before-own-term", takes: "the wait for the term's first entry before acknowledging", seed: 36 },
  { name: "ack-after-stopping", takes: "the stop of acknowledgements while an expiry is being decided", seed: 335 },
  { name: "ack-the-deaf", takes: "the stop of grants to a node that misses its acknowledgements", seed: 1 },
  { name: "resume-while-expiring", takes: "the ban on resuming acknowledgements while an expiry may still commit", seed: 118 },
  { name: "expire-in-any-term", takes: "the term check of an expiry", seed: 27 },
  { name: "new-leader-does-not-wait", takes: "a new leader's wait from its election", seed: 1 },
  { name: "expire-parked", takes: "the wait for a park to end", seed: 29 },
  { name: "reuse-generation", takes: "the uniqueness of generations", seed: 1 },
  { name: "feed-unacknowledged", takes: "the rule that only acknowledgements feed the guardian", seed: 31 },
  { name: "guardian-sleeps", takes: "the guardian, although the node still reports one", seed: 4 },
  { name: "keeper-forgets", takes: "the deadline that a restarted keeper inherits", seed: 40 },
  { name: "late-ack-revives", takes: "the expiry check before a late acknowledgement counts", seed: 32 },
  { name: "resume-unconfirmed", takes: "the keeper's confirmation before a started VM runs", seed: 29 },
  { name: "ignore-the-lock", takes: "the disk locks of a stalled host's guests", seed: 10 },
  { name: "resume-before-release", takes: "the wait of a migration's target for the source's release", seed: 6 },
  { name: "take-back-unasked", takes: "the rule that a source resumes only after the cluster has aborted the migration", seed: 21 },
  { name: "remove-is-proof", takes: "the rule that removing a failed node ends no claim by itself", seed: 30 },
  { name: "place-unaccounted", takes: "the ban on placements, starts and expiries while a recovery has excluded a node", seed: 1 },
  { name: "grant-unaccounted", takes: "the ban on grants while a recovery has excluded a node", seed: 2 },
  { name: "forget-what-others-granted", takes: "the wait for grants from before a recovery", seed: 26 },
  { name: "revisions-go-on", takes: "the jump in revisions after a recovery", seed: 18 },
  { name: "come-back-as-it-was", takes: "the rule that an excluded node that was off must rejoin", seed: 46 },
  { name: "off-unobserved", takes: "the rule that only an observed power-off counts, not an accepted order", seed: 4 },
  { name: "forget-the-intent", takes: "the commit of the fence intent before any order or observation", seed: 22 },
  { name: "order-unconfirmed", takes: "the linearizable read right before an order", seed: 30 },
  { name: "forget-last-writes", takes: "the wait for a killed VM's pending writes", seed: 1 },
  { name: "report-anyhow", takes: "the rule that a sign of life invalidates an observed power-off", seed: 71 },
] as const;

/** The same for VMs that are frozen, in histories in which they are. */
export const FREEZE_MUTATIONS = [
  { name: "thaw-without-claim", takes: "the claim check before a thaw", seed: 2 },
  { name: "thaw-after-recover", takes: "the ban on thawing a VM that was frozen before a recovery", seed: 134 },
  { name: "thaw-late", takes: "the kill of a VM whose claim expires during its thaw", seed: 292 },
  { name: "adopt-frozen", takes: "the kill of VMs that an earlier keeper froze", seed: 262 },
  { name: "resume-by-stranger", takes: "the signal that keeps others from resuming a frozen VM", seed: 17 },
  { name: "refused-thaw-is-frozen", takes: "the kill of a VM whose refused thaw has reopened some disks", seed: 33 },
  { name: "freeze-during-backup", takes: "the ban on freezing a VM while a backup holds its disks", seed: 23 },
  { name: "release-while-running", takes: "the check that the guest was paused when its disks were released", seed: 49 },
  { name: "settle-while-writing", takes: "a new keeper's wait for the pending writes of VMs that it never knew", seed: 5 },
  { name: "freeze-migrating", takes: "the ban on freezing a migrating VM", seed: 30 },
] as const;

/** The same for disks in a pool with a fence. */
export const POOL_MUTATIONS = [
  { name: "skip-the-fence", takes: "the storage fence before a start", seed: 1 },
  { name: "fence-unconfirmed", takes: "the wait until the storage enforces its fence", seed: 1 },
  { name: "fence-is-proof", takes: "the kill of a guest whose disks can be fenced", seed: 1 },
] as const;

/** The same for edges, whose address must then be held twice. */
export const EDGE_MUTATIONS = [
  { name: "keep-the-address", takes: "the keeper's deletion of an edge's ports at the deadline", seed: 4 },
  { name: "activate-unconfirmed", takes: "the keeper's confirmation before an edge's ports come up", seed: 230 },
  { name: "release-before-stop", takes: "the deletion of an edge's ports before its release", seed: 18 },
  { name: "restart-released", takes: "the rule that a new agent starts no edge before the cluster knows its run", seed: 5 },
] as const;

/** The same for keepers that are killed or replaced. */
export const KEEPER_MUTATIONS = [
  { name: "register-after-plans", takes: "the registration of a starting or migrating VM with a new keeper", seed: 2 },
  { name: "kill-before-successor", takes: "the wait for the successor before the old keeper is killed", seed: 2 },
  { name: "hand-over-nothing", takes: "the registrations that a successor starts with", seed: 4 },
] as const;

/** The same for processes that are slow to exit. The first two reset a host needlessly. */
export const EXIT_MUTATIONS = [
  { name: "wait-for-the-exit", takes: "the difference between a stopped VM and one that has returned its memory", seed: 3 },
  { name: "wait-for-the-daemon", takes: "the kill of a VM that has migrated away, for a new keeper", seed: 1 },
  { name: "signal-is-proof", takes: "the wait until every thread of a killed VM is exiting", seed: 35 },
] as const;

/** The same for holds. The last two keep a VM down, or restart it needlessly. */
export const HOLD_MUTATIONS = [
  { name: "held-ends-without-proof", takes: "the new proof that ends a held claim", seed: 2 },
  { name: "hold-forever", takes: "the end of a hold", seed: 1 },
  { name: "expire-late-port", takes: "the wait for nodes whose ports return late", seed: 3 },
] as const;

/** The same for pauses of HA, and for VMs whose HA is turned off and on. */
export const PAUSE_MUTATIONS = [
  { name: "expire-paused", takes: "the wait until a silent node's pause has run out", seed: 2 },
  { name: "hello-ends-pause", takes: "the pause that a keeper keeps through a restart of its agent", seed: 14 },
  { name: "resume-unasked", takes: "the rule that an early end counts for a node only after its keeper has given the park up", seed: 4 },
  { name: "drop-before-commit", takes: "the commit of HA off before the keeper drops the deadline", seed: 3 },
  { name: "arm-after-off", takes: "the check that HA was not turned off since a node armed the deadline", seed: 7 },
] as const;

export type Mutation =
  | (typeof PAUSE_MUTATIONS)[number]["name"]
  | (typeof HOLD_MUTATIONS)[number]["name"]
  | (typeof KEEPER_MUTATIONS | typeof EXIT_MUTATIONS)[number]["name"]
  | (typeof HA_MUTATIONS | typeof EDGE_MUTATIONS | typeof FREEZE_MUTATIONS | typeof POOL_MUTATIONS)[number]["name"]
  | null;
