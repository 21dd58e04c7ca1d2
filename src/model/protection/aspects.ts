/** What the protection of a VM is checked for, with the heading of each column. */
export const ASPECTS = {
  failover: "Survives its node",
  backup: "Last backup",
  test: "Restore booted",
  copy: "Second copy",
  disks: "Disks",
} as const;

export type Aspect = keyof typeof ASPECTS;

export function isGap({ state }: { state: string }): boolean {
  return state === "warning" || state === "error";
}
