/**
 * Checks the definition of a domain that arrives by migration (SEC-3). Its source may be stolen, and libvirt does as root whatever a definition says.
 * So it may name nothing of this host that this node would not give the VM itself. What only describes the guest's machine may differ.
 */
import { attributesOf, childrenOf, type Element, nameOf } from "./elements.ts";
import { repeatedIn } from "./host-parts.ts";

/** Elements that libvirt adds, or that an earlier version of roost gave, by their path below `<domain>`. */
const OF_THE_GUEST = [
  /^(?:currentMemory|description|features|cpu|clock|pm)(?: |$)/,
  /^os (?:boot|bootmenu|firmware|firmware feature)$/,
  /^devices (?:controller|input|audio|video|graphics|memballoon|watchdog|panic|hub|disk)$/,
  /^devices \w+ (?:address|alias|boot|model|target|target model|master|driver|readonly|backingStore|link|stats|mtu|rom)$/,
  /^devices graphics listen$/,
];

/** Attributes that say what is behind a device. */
const OF_THE_HOST =
  /^devices (?:(?!controller|disk)\w+ @_type|\w+ (?:source|backend|script) .*|interface target @_.*)$| @_(?:file|path|dir|socket|xmlns.*)$/;

/** Values of such attributes that end in QEMU. */
const IN_QEMU = /^devices (?:input @_type=(?:mouse|keyboard|tablet)|audio @_type=(?:none|spice)|graphics @_type=vnc|hub @_type=usb)$/;

/** An element, or with a value an attribute or a text. */
type Part = readonly [path: string, value?: string];

function partsOf(element: Element, path = ""): Part[] {
  return childrenOf(element).flatMap((child): Part[] => {
    const here = path + nameOf(child);
    if (nameOf(child) === "#text") return [[here, String(child["#text"])]];
    const attributes = Object.entries(attributesOf(child)).map(([name, value]): Part => [`${here} ${name}`, value]);
    return [[here], ...attributes, ...partsOf(child, `${here} `)];
  });
}

function isHarmless([path, value]: Part): boolean {
  if (!/^[\w @#:-]+$/.test(path)) return false;
  if (value === undefined) return OF_THE_GUEST.some((known) => known.test(path));
  return !value.includes("/") && (!OF_THE_HOST.test(path) || IN_QEMU.test(`${path}=${value}`));
}

/**
 * @param own the domain as this node would start it
 * @returns names such as `devices interface script`; none if the domain may be started
 */
export function unaskedParts(arrived: Element, own: Element): string[] {
  const asked = new Set(partsOf(own).map((part) => JSON.stringify(part)));
  const others = partsOf(arrived).filter((part) => !asked.has(JSON.stringify(part)) && !isHarmless(part));
  return [...new Set([...repeatedIn(arrived), ...others.map(([path]) => path.replace(/@_| #text/, ""))])];
}
