/** The name that an uploaded file gets as an image, unless its sender says another. */

/** `Debian 13.qcow2` becomes `debian-13`. */
export function imageNameFrom(file: string): string {
  const plain = file.replace(/\.\w+$/, "").toLowerCase();
  return plain
    .replaceAll(/[^a-z0-9]+/g, "-")
    .slice(0, 63)
    .replaceAll(/^-|-$/g, "");
}
