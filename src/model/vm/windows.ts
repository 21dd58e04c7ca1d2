/**
 * What a VM needs so that Windows can be installed in it with the drivers that are on its own CD: it has none for virtio. Windows 11 also asks for
 * secure boot and a TPM. Parts of a definition, as the API takes them.
 */
export const WINDOWS_PRESET = {
  machine: { os: "windows", firmware: "uefi-secure", tpm: true, clock: "local" },
  disk: { bus: "sata" },
  nic: { model: "e1000e" },
  /** What Windows 11 asks for. */
  least: { memoryMib: 4_096, diskBytes: 64 * 2 ** 30 },
} as const;
