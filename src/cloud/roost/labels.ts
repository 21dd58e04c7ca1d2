/** The labels of an instance in the other cluster. */
export const LABELS = {
  cluster: "burst/cluster",
  vm: "burst/vm",
  generation: "burst/generation",
  /** Stands for its vdc in the cluster that created it (tenants.ts). */
  tenant: "burst/tenant",
  /** Its name in the cluster that created it. */
  name: "burst/name",
  /** The tunnel's port, if it is reached at the VM's own address. */
  directPort: "burst/direct-port",
  /** The tunnel's port, if it is reached through a port forward. */
  forwardedPort: "burst/forwarded-port",
} as const;
