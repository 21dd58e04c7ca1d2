/**
 * Definition fields that let Windows install with only its built-in drivers, which do not include virtio. Windows 11 also requires secure boot
 * and a TPM.
 */
export const WINDOWS_PRESET = {
  machine: { os: "windows", firmware: "uefi-secure", tpm: true, clock: "local" },
  disk: { bus: "sata" },
  nic: { model: "e1000e" },
  /** The minimum requirements of Windows 11. */
  least: { memoryMib: 4_096, diskBytes: 64 * 2 ** 30 },
} as const;
