/**
 * The only skips that `scripts/verify --status` accepts. A test that is skipped because a program is missing does not belong here: install the
 * program, or let the test install it.
 */

interface ReviewedSkip {
  file: string;
  /** The name of the subtest. */
  test: string;
  /** Why nothing is lost, or what covers it instead. */
  why: string;
}

export const REVIEWED_SKIPS: readonly ReviewedSkip[] = [
  {
    file: "test/cloud/plugin.real.test.ts",
    test: "a lost response leads to no second instance",
    why: "The example plugin makes no request whose response could be lost. The cloud drivers run this case of the contract.",
  },
  {
    file: "test/golden/raft/walks.test.ts",
    test: "walks match a live etcd",
    why: "It needs a program built from etcd's source. The same file compares with walks that were recorded from that program.",
  },
  {
    file: "test/hypervisor/simulated/driver.contract.test.ts",
    test: "a kill recipe ends exactly its generation",
    why: "A simulated VM has no process to kill. The libvirt driver runs this case of the contract.",
  },
];

/** @param skip `name (reason)` */
export function isReviewedSkip(file: string, skip: string): boolean {
  return REVIEWED_SKIPS.some((reviewed) => reviewed.file === file && skip.startsWith(`${reviewed.test} (`));
}
