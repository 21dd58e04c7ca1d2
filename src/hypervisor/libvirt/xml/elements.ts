/**
 * Order-preserving access to domain XML, so that untouched elements stay as they are. No two XML parsers read hostile input alike, so libvirt never
 * gets a foreign text: it gets `writeXml` of the tree that roost has checked, and that leaves nothing to interpret.
 */
import { XMLParser } from "fast-xml-parser";
import { damaged, type RoostError } from "../../../base/errors.ts";

/** An element as the parser returns it when the order matters: its only key, except for the attributes, is its name. */
export type Element = { ":@"?: Record<string, string> } & Record<string, unknown>;

const parser = new XMLParser({
  preserveOrder: true,
  ignoreAttributes: false,
  parseTagValue: false,
  ignorePiTags: true,
  ignoreDeclaration: true,
});
const NAME = /^[A-Za-z_][\w.:-]*$/;
const ESCAPES: Readonly<Record<string, string>> = { "<": "&lt;", ">": "&gt;", "&": "&amp;", '"': "&quot;", "'": "&apos;" };

/** Keeps only elements, attributes and text. Throws `damaged` if it finds anything that `writeXml` could not write. */
export function parseXml(xml: string): Element[] {
  if (/<!(?:DOCTYPE|ENTITY)/i.test(xml)) throw damagedError();
  const document = parser.parse(xml) as Element[];
  writeXml(document);
  return document;
}

/** Parsing takes about a millisecond for each KiB, on the main thread. A domain with the most devices that roost allows is far smaller. */
export const MAX_FOREIGN_LENGTH = 2 ** 18;

/** For XML that another node may have written. Also throws `damaged` if it is too long. */
export function parseForeignXml(xml: string): Element[] {
  if (xml.length > MAX_FOREIGN_LENGTH) throw damagedError();
  return parseXml(xml);
}

export function writeXml(elements: readonly Element[], indent = ""): string {
  const escape = (value: unknown): string => {
    if (typeof value !== "string") throw damagedError();
    return value.replaceAll(/[<>&"']/g, (character) => ESCAPES[character]!);
  };
  const lines = elements.map((element) => {
    const name = tagName(element);
    if (name === "#text") return indent + escape(element[name]);
    const attributes = Object.entries(getAttributes(element)).map(([key, value]) => [key.slice("@_".length), escape(value)] as const);
    if (![name, ...attributes.map(([key]) => key)].every((one) => NAME.test(one))) throw damagedError();
    const start = `${indent}<${name}${attributes.map(([key, value]) => ` ${key}="${value}"`).join("")}`;
    const children = childElements(element);
    if (children.length === 0) return `${start}/>`;
    // libvirt would join pieces of text that have been checked one by one.
    if (children.filter((child) => tagName(child) === "#text").length > 1) throw damagedError();
    const isText = children.length === 1 && tagName(children[0]!) === "#text";
    return `${start}>${isText ? writeXml(children) : `\n${writeXml(children, `${indent}  `)}\n${indent}`}</${name}>`;
  });
  return lines.join("\n");
}

function damagedError(): RoostError {
  return damaged("the domain XML");
}

export function parseDomain(xml: string, parse = parseXml): Element {
  return rootElement(parse(xml));
}

export function rootElement(document: Element[]): Element {
  const domain = document.find((element) => tagName(element) === "domain");
  if (domain === undefined) throw damagedError();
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

/** Leaves a display only its protocol, and a Unix socket that libvirt names. */
export function listenOnSocket(graphics: Element): void {
  graphics[":@"] = { "@_type": getAttributes(graphics)["@_type"] ?? "vnc" };
  graphics["graphics"] = [{ listen: [], ":@": { "@_type": "socket" } }];
}
