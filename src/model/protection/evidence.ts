/** The observation that a check of a VM's protection rests on. No check passes without one. Pure. */
import { formatList } from "../../base/text/words.ts";

/** As `ProtectionEvidence` in proto/. `store` is empty if the caller may not see it. */
export type Evidence = { atMs: number } & (
  | { kind: "stored" | "verified" | "booted"; backup: string; store: string }
  | { kind: "failover-planned" | "disks-seen"; nodes: string[] }
);

/** For the CLI and the web UI, which add the time. */
export function describeEvidence({ kind, backup, store, nodes }: { kind: string; backup: string; store: string; nodes: string[] }): string {
  const subject = `backup ${backup}${store === "" ? "" : ` in ${store}`}`;
  const texts: Record<Evidence["kind"], string> = {
    stored: `${subject}, not verified, taken`,
    verified: `${subject}, verified`,
    booted: `${subject}, booted`,
    "failover-planned": `failure of ${formatList(nodes)}, simulated`,
    "disks-seen": `seen by ${formatList(nodes)}`,
  };
  return texts[kind as Evidence["kind"]] ?? kind;
}
