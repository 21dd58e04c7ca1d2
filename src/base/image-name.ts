/** Names of images and of their files. The web page needs them, too. */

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
