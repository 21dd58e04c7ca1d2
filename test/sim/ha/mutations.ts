/**
 * One guard of docs/explanation/never-twice.md taken away at a time: some seed must then show two copies, or a broken promise where another
 * guard still holds what this one held; else the simulation proves nothing about it. Where it is taken away: look for the name in
 * test/sim/ha*.ts.
 */
export const HA_MUTATIONS = [
  { name: "skip-margin", takes: "the margin from the wait before an expiry", seed: 67 },
  { name: "count-from-ack", takes: "counting from the heartbeat's mint: from the acknowledgement instead", seed: 59 },
  { name: "ack-without-quorum", takes: "the quorum round before an acknowledgement", seed: 8 },
  { name: "ack-before-own-term", takes: "acknowledging only after the own term's first entry was applied", seed: 42 },
  { name: "ack-after-stopping", takes: "that a node whose expiry is being decided is acknowledged no more", seed: 300 },
  { name: "ack-the-deaf", takes: "that who does not hear is acknowledged no more", seed: 1 },
  { name: "resume-while-expiring", takes: "that nothing is resumed while an expiry's fate is unknown", seed: 118 },
  { name: "expire-in-any-term", takes: "the term that an expiry is bound to", seed: 30 },
  { name: "new-leader-does-not-wait", takes: "a new leader's wait from its election", seed: 1 },
  { name: "expire-parked", takes: "waiting for a park to end", seed: 21 },
  { name: "reuse-generation", takes: "that a generation is given once", seed: 1 },
  { name: "feed-unacknowledged", takes: "that the guardian is fed by acknowledgements only", seed: 31 },
  { name: "guardian-sleeps", takes: "the guardian, which the node still says it has", seed: 1 },
  { name: "keeper-forgets", takes: "what a keeper that starts again knows of the one before it", seed: 40 },
  { name: "late-ack-revives", takes: "that time passes before a late acknowledgement counts", seed: 1 },
  { name: "resume-unconfirmed", takes: "asking the keeper again before a started VM runs", seed: 65 },
  { name: "ignore-the-lock", takes: "the lock that a stopped host's guests still hold on their disks", seed: 10 },
  { name: "resume-before-release", takes: "that a migration's target waits for the source's release", seed: 60 },
  { name: "take-back-unasked", takes: "that the source resumes only what the cluster says was given up", seed: 117 },
  { name: "remove-is-proof", takes: "that removing a dead node ends no claim by itself", seed: 361 },
  { name: "place-unaccounted", takes: "that nothing is placed, started or expired while a node is left out by a recover", seed: 1 },
  { name: "grant-unaccounted", takes: "that no time is granted while a node is left out by a recover", seed: 2 },
  { name: "forget-what-others-granted", takes: "the wait for what those before a recover granted", seed: 18 },
  { name: "revisions-go-on", takes: "that revisions after a recover begin above all of before", seed: 18 },
  { name: "come-back-as-it-was", takes: "that who was off while the cluster went on without it stays out until it rejoins", seed: 15 },
  { name: "off-unobserved", takes: "that only an observed off counts, not an order that was taken", seed: 4 },
  { name: "forget-the-intent", takes: "that the intent to fence is committed before anything is ordered or seen", seed: 16 },
  { name: "order-unconfirmed", takes: "the linearizable read right before an order", seed: 30 },
  { name: "forget-last-writes", takes: "that a VM has gone only when its last writes have ended", seed: 1 },
  { name: "report-anyhow", takes: "that a sight of the power proves nothing once the node has spoken since", seed: 71 },
] as const;

/** The same for VMs that are frozen, in histories in which they are. */
export const FREEZE_MUTATIONS = [
  { name: "thaw-without-claim", takes: "that a frozen VM goes on only while the claim set still has its generation", seed: 16 },
  { name: "thaw-after-recover", takes: "that what was frozen before a recover never goes on", seed: 49 },
  { name: "thaw-late", takes: "that a thaw which is under way when the time runs out ends with a kill", seed: 292 },
  { name: "adopt-frozen", takes: "that what an earlier keeper froze is ended, not adopted as paused", seed: 150 },
  { name: "resume-by-stranger", takes: "the signal that keeps a frozen VM from hearing anybody else", seed: 17 },
  { name: "refused-thaw-is-frozen", takes: "that a VM is killed whose thaw was refused, and has opened some of its disks", seed: 271 },
  { name: "freeze-during-backup", takes: "that a VM is not frozen while a backup holds its disks", seed: 23 },
  { name: "release-while-running", takes: "looking whether the guest stood still when its disks were released", seed: 49 },
  { name: "settle-while-writing", takes: "that a new keeper knows all only when the writes of what it never knew have ended", seed: 5 },
  { name: "freeze-migrating", takes: "that a VM which is migrating is not frozen", seed: 18 },
] as const;

/** The same for disks in a pool with a fence. */
export const POOL_MUTATIONS = [
  { name: "skip-the-fence", takes: "the storage fence before a start", seed: 1 },
  { name: "fence-unconfirmed", takes: "waiting until the storage enforces its fence", seed: 1 },
  { name: "fence-is-proof", takes: "stopping a guest whose disks can be fenced", seed: 1 },
] as const;

/** The same for edges, whose address must then be held twice. */
export const EDGE_MUTATIONS = [
  { name: "keep-the-address", takes: "that the keeper deletes an edge's ports at the deadline", seed: 4 },
  { name: "activate-unconfirmed", takes: "asking the keeper again before an edge's ports come up", seed: 16 },
  { name: "release-before-stop", takes: "that an edge is released only after its ports are deleted", seed: 49 },
  { name: "restart-released", takes: "that a new agent starts no edge before the cluster knows its run", seed: 10 },
] as const;

export type Mutation =
  | (typeof HA_MUTATIONS | typeof EDGE_MUTATIONS | typeof FREEZE_MUTATIONS | typeof POOL_MUTATIONS)[number]["name"]
  | null;
