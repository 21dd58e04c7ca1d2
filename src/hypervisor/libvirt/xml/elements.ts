/** Order-preserving access to domain XML, so that untouched elements stay as they are. */
import { XMLBuilder, XMLParser } from "fast-xml-parser";
import { RoostError } from "../../../base/errors.ts";

/** An element as the parser returns it when the order matters: its only key, except for the attributes, is its name. */
export type Element = { ":@"?: Record<string, string> } & Record<string, unknown>;

const PRESERVE = { preserveOrder: true, ignoreAttributes: false, parseTagValue: false, parseAttributeValue: false } as const;
const parser = new XMLParser({ ...PRESERVE, trimValues: true });
const builder = new XMLBuilder({ ...PRESERVE, format: true, suppressEmptyNode: true, suppressBooleanAttributes: false });

export function parseXml(xml: string): Element[] {
  return parser.parse(xml) as Element[];
}

export function writeXml(document: readonly Element[]): string {
  return builder.build(document);
}

export function parseDomain(xml: string): Element {
  return rootElement(parseXml(xml));
}

export function rootElement(document: Element[]): Element {
  const domain = document.find((element) => tagName(element) === "domain");
  if (domain === undefined) throw new RoostError({ kind: "damaged", what: "the domain XML" });
  return domain;
}

export function tagName(element: Element): string {
  return Object.keys(element).find((key) => key !== ":@") ?? "";
}

export function childElements(element: Element | undefined): Element[] {
  const value = element === undefined ? [] : element[tagName(element)];
  return Array.isArray(value) ? (value as Element[]) : [];
}

export function findChild(element: Element, name: string): Element | undefined {
  return childElements(element).find((child) => tagName(child) === name);
}

export function diskTarget(disk: Element): string {
  return getAttributes(findChild(disk, "target"))["@_dev"] ?? "";
}

export function getAttributes(element: Element | undefined): Record<string, string> {
  return element?.[":@"] ?? {};
}

export function textContent(element: Element | undefined): string {
  const [child] = childElements(element);
  const text = child?.["#text"];
  return typeof text === "string" ? text : "";
}

/** Sets the file to which a serial console is written; null for none. */
export function setLog(device: Element, path: string | null): void {
  const rest = childElements(device).filter((child) => tagName(child) !== "log");
  const log: Element[] = path === null ? [] : [{ log: [], ":@": { "@_file": path, "@_append": "on" } }];
  // Its place is before the target, wherever libvirt writes it.
  const before = rest.findIndex((child) => tagName(child) === "target");
  rest.splice(before < 0 ? rest.length : before, 0, ...log);
  device[tagName(device)] = rest;
}
