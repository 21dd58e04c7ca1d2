/** The XML-RPC wire format (xmlrpc.com/spec.md), limited to the types that OpenNebula's methods use. */
import { XMLBuilder } from "fast-xml-parser";
import { invalid } from "../../base/errors.ts";
import { getText, parseXmlTree, type XmlNode } from "../../model/import/xml-tree.ts";
import { quote } from "../../model/vm/validator.ts";

export type Value = string | number | boolean;

/** A call has a few parameters, but the attributes of its template count too. It is parsed on the main thread, before its caller is known. */
const MAX_TAGS = 5_000;
const MAX_ENTITIES = 75_000;

const builder = new XMLBuilder();
/** XML cannot represent these, even as entities. */
const FORBIDDEN_CHARS = /[^\t\n\r\u0020-\uD7FF\uE000-\uFFFD\u{10000}-\u{10FFFF}]/gu;

/** Keys become elements, and an array repeats its element. */
export function buildXml(tree: object): string {
  return builder.build(tree).replaceAll(FORBIDDEN_CHARS, "\uFFFD");
}

/** The parser is slow on long tags. Those of XML-RPC have no attributes, apart from the declaration and a namespace. */
const MAX_MARKUP = { tag: 128, total: 50_000 };
/** A comment, a processing instruction or a tag. None has `<` or `>` inside, so the parser sees it end at the same place. */
const MARKUP = /^<(?:!--[^<>]*--|\?(?:[^<>"']|"[^<>"]*"|'[^<>']*')+\?|(?![!?])(?:[^<>"']|"[^<>"]*"|'[^<>']*')*)>/;

function requireShortTags(xml: string): void {
  let total = 0;
  for (let at = xml.indexOf("<"); at >= 0; at = xml.indexOf("<", at + 1)) {
    if (xml.startsWith("<![CDATA[", at)) {
      at = xml.indexOf("]]>", at);
      if (at < 0) throw invalid("", "the XML is malformed: a CDATA section does not end");
      continue;
    }
    // `parseXmlTree` refuses it before it parses anything, with a better message.
    if (xml.startsWith("<!DOCTYPE", at)) return;
    const tag = MARKUP.exec(xml.slice(at, at + MAX_MARKUP.tag))?.[0];
    if (tag === undefined) throw invalid("", `the XML has a tag that is malformed, or longer than ${MAX_MARKUP.tag} characters`);
    total += tag.length;
    if (total > MAX_MARKUP.total) throw invalid("", `the tags of the call have more than ${MAX_MARKUP.total} characters`);
  }
}

export function parseCall(xml: string): { method: string; params: Value[] } {
  if (xml.split("&", MAX_ENTITIES + 1).length > MAX_ENTITIES) throw invalid("", `the call has more than ${MAX_ENTITIES} entities`);
  requireShortTags(xml);
  const call = parseXmlTree(xml, MAX_TAGS).find(({ name }) => name === "methodCall");
  const method = getText(call, "methodName");
  if (method === undefined) throw invalid("", "expected a methodCall with a methodName");
  const params = call?.children.find(({ name }) => name === "params")?.children ?? [];
  return { method, params: params.map(({ children: [value] }, i) => parseValue(value, `parameter ${i + 1}`)) };
}

function parseValue(value: XmlNode | undefined, field: string): Value {
  if (value?.name !== "value") throw invalid(field, "expected a value");
  const { name, text } = value.children[0] ?? { name: "string", text: value.text };
  if (name === "string") return text;
  if (name === "boolean" && /^[01]$/.test(text)) return text === "1";
  if (/^(?:int|i4|i8)$/.test(name) && /^[+-]?\d{1,15}$/.test(text)) return Number(text);
  throw invalid(field, `expected a string, an integer or a boolean, not this ${quote(name)}`);
}

export function formatResponse(values: readonly Value[]): string {
  return formatMethodResponse({ params: { param: { value: { array: { data: { value: values.map(toElement) } } } } } });
}

/** For a request that is not a valid call. */
export function formatFault(faultCode: number, faultString: string): string {
  const member = Object.entries({ faultCode, faultString }).map(([name, value]) => ({ name, value: toElement(value) }));
  return formatMethodResponse({ fault: { value: { struct: { member } } } });
}

function formatMethodResponse(methodResponse: object): string {
  return `<?xml version="1.0" encoding="UTF-8"?>${buildXml({ methodResponse })}`;
}

function toElement(value: Value): object {
  if (typeof value === "string") return { string: value };
  return typeof value === "number" ? { i4: value } : { boolean: Number(value) };
}
