/** What exists once in each cluster. */
import { hash32 } from "../placement/hash.ts";
import type { Keyring } from "./keyring.ts";
import type { ClusterShutdown, Outage } from "./shutdown.ts";
import type { Settings, VdcSettings } from "../settings.ts";

export interface Cluster {
  /** Made once and never changed. */
  id: string;
  name: string;
  /** Raised by `cluster recover` and restores. It is the upper part of every VM's generation. */
  generation: number;
  /** The level that every node's program can apply (src/state/feature-levels.ts). */
  level: number;
  createdAtMs: number;
  /** PEM. */
  caCertificate: string;
  /** The CA's key, PEM: a secret (src/model/cluster/keyring.ts). It is in the replicated state, so that every voter can let nodes join. */
  caKey: string;
  /** The CA that is to replace this one; `key` is a secret. It signs nothing before all nodes trust it. Absent: the CA is not being replaced. */
  nextCa?: { certificate: string; key: string };
  /** The CA of before, PEM. It is still trusted, and signs nothing. Absent: there is none. */
  formerCa?: string;
  /** Absent: an older program wrote the state, and its secrets are in clear text. */
  keyring?: Keyring;
  /** Some settings are here only if somebody set them. Read them through `resolveSettings`. */
  settings: Settings;
  /** Settings of single vdcs, by vdc name. `settings` applies to what is missing here. */
  vdcSettings?: Record<string, VdcSettings>;
  /** Concurrency limits per driver, device or backup manager kind, sorted by full name (src/model/task/limit-settings.ts). */
  limits?: Record<string, string | number>;
  /** The longest `ha.claimMs` that an acknowledgement still in force may have granted. At least as long as the present setting. */
  longestClaimMs: number;
  /** The cluster is being switched off, or is not completely on again; absent: it is on. */
  shutdown?: ClusterShutdown;
  /** All hosts were off at once, and VMs wait for the nodes on which they ran; absent: they do not. */
  outage?: Outage;
  nextPeerId: number;
  nextVmNumber: number;
  nextTaskNumber: number;
}

/** All CAs whose certificates are accepted, PEM, the one that signs first. */
export function trustedCas({ caCertificate, nextCa, formerCa }: Cluster): string {
  return caCertificate + (nextCa?.certificate ?? "") + (formerCa ?? "");
}

/** A join token; only the hash of its secret is kept. */
export interface JoinToken {
  id: string;
  secretHash: string;
  createdAtMs: number;
  expiresAtMs: number;
  usesLeft: number;
  createdBy: string;
  /** Absent in tokens created below feature level 5. */
  scope?: TokenScope;
}

/** What a join token grants. The joining node cannot choose any of it. */
export interface TokenScope {
  /** Empty for no zone. */
  zone: string;
  /** Whether the node may become a voter. `auto`: only if the cluster still lacks voters when the node joins. */
  voter: "yes" | "no" | "auto";
}

/** The cluster generation is the upper bits, so generations after a recovery exceed all older ones: 2^20 recoveries × 2^32 placements. */
export const GENERATIONS_PER_CLUSTER_GENERATION = 2 ** 32;

/**
 * How far one recover can raise the cluster generation. Revisions begin at 2^36 times the generation. So a cluster can be recovered some 250 times
 * before they exceed the whole numbers that JSON can keep.
 */
const MAX_GENERATION_STEP = 1_000;

/**
 * The generation in which a cluster goes on after a recover or restore. Two operators who do not know of each other may each go on with a part of
 * the cluster, or with a backup. In the same generation their nodes would take each other for one cluster, but with two histories. So the new
 * generation also depends on `who` goes on. The nodes of the lower one are then told that they were left out.
 */
export function nextGeneration(last: number, who: string): number {
  return last + 1 + (hash32(`${last} ${who}`) % MAX_GENERATION_STEP);
}
