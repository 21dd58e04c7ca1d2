/** The XML that the two libvirt daemons of a migration exchange (src/qemu/qemu_migration_cookie.c). The other node may be hostile. */
import { childElements, parseForeignXml, tagName, writeXml } from "./elements.ts";

/**
 * These describe the guest and the transfer. Others make libvirt parse a whole `domain` of the sender's choice, configure the host's `network`
 * ports, or send `graphics` clients to any address.
 */
const KEPT_ELEMENTS = new Set(
  "name uuid hostname hostuuid feature lockstate nbd statistics cpu allowReboot capabilities blockDirtyBitmaps".split(" "),
);

/** Returns a cookie that roost has rendered. Like libvirt's own, it ends with a zero byte. */
export function rebuildMigrationCookie(cookie: Buffer): Uint8Array {
  if (cookie.length === 0) return cookie;
  const [root] = parseForeignXml(cookie.toString().replace(/\0$/, ""));
  const kept = childElements(root).filter((child) => KEPT_ELEMENTS.has(tagName(child)));
  return Buffer.from(`${writeXml([{ "qemu-migration": kept }])}\0`);
}
