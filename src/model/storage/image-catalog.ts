/**
 * Cloud images that can be imported by name. Their checksums and the keys of their makers are not here, because those grow old: a node reads them at the
 * import (storage/images/cloud-images.ts).
 */

export interface KnownImage {
  maker: string;
  /** Address of the directory that has the image and the list of checksums. */
  folder: string;
  list: string;
  /** @param arch as these distributions call it: amd64, arm64 */
  file: (arch: string) => string;
  /** Absent: the makers do not sign the list. */
  signed?: {
    /** The file beside the list that has its OpenPGP signature. */
    signature: string;
    /** Path of the makers' keys on a node, and the Debian package that brings them. */
    keyring: string;
    package: string;
  };
}

const debian = (release: number, name: string): KnownImage => ({
  maker: "Debian",
  folder: `https://cloud.debian.org/images/cloud/${name}/latest/`,
  list: "SHA512SUMS",
  file: (arch) => `debian-${release}-generic-${arch}.qcow2`,
});

const ubuntu = (release: string): KnownImage => ({
  maker: "Ubuntu",
  folder: `https://cloud-images.ubuntu.com/releases/${release}/release/`,
  list: "SHA256SUMS",
  file: (arch) => `ubuntu-${release}-server-cloudimg-${arch}.img`,
  signed: { signature: "SHA256SUMS.gpg", keyring: "/usr/share/keyrings/ubuntu-cloudimage-keyring.gpg", package: "ubuntu-cloud-keyring" },
});

export const KNOWN_IMAGES: ReadonlyMap<string, KnownImage> = new Map([
  ["debian-12", debian(12, "bookworm")],
  ["debian-13", debian(13, "trixie")],
  ["ubuntu-22.04", ubuntu("22.04")],
  ["ubuntu-24.04", ubuntu("24.04")],
  ["ubuntu-26.04", ubuntu("26.04")],
]);

/** The file of an image in its pool begins with this. */
export const IMAGE_PREFIX = "image-";

/** Of an upload whose sender says no name: `Debian 13.qcow2` becomes `debian-13`. */
export function deriveImageName(file: string): string {
  const plain = file.replace(/\.\w+$/, "").toLowerCase();
  return plain
    .replaceAll(/[^a-z0-9]+/g, "-")
    .slice(0, 63)
    .replaceAll(/^-|-$/g, "");
}

/** The name of the image whose file a `POOL/FILE` is; null if it is no image's. */
export function parseImageName(reference: string): string | null {
  const [, file = ""] = reference.split("/");
  return file.startsWith(IMAGE_PREFIX) ? file.slice(IMAGE_PREFIX.length) : null;
}
