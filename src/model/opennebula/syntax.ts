/**
 * Parses OpenNebula's template text. Pure.
 *
 *     template  = { attribute }
 *     attribute = key "=" ( value | "[" [ key "=" value { "," key "=" value } ] "]" )
 *     value     = word | '"' text '"' | nothing          `#` starts a comment
 */
import { invalid } from "../../base/errors.ts";
import { quote } from "../vm/validator.ts";

export interface Position {
  line: number;
  column: number;
}

export interface Attribute extends Position {
  /** In upper case. */
  key: string;
  value: string | Attribute[];
}

/** Bounds the work, and the number of errors that one template can cause. */
const MAX_ATTRIBUTES = 4_096;

export function formatPosition(name: string, { line, column }: Position): string {
  return `${name}:${line}:${column}`;
}

/** @param name of the file, for errors */
export function parseTemplate(name: string, text: string): Attribute[] {
  let offset = 0;
  let line = 1;
  let lineStart = 0;
  let count = 0;
  const here = (): Position => ({ line, column: offset - lineStart + 1 });
  const fail = (message: string, position = here()): never => {
    throw invalid(formatPosition(name, position), message, "fix the template's syntax; see `roost docs opennebula`");
  };
  const expected = (what: string): never =>
    fail(`expected ${what}, not ${offset < text.length ? quote(text.charAt(offset)) : "the end of the template"}`);

  function take(pattern: RegExp): string {
    pattern.lastIndex = offset;
    const [match = ""] = pattern.exec(text) ?? [];
    for (let i = match.indexOf("\n"); i >= 0; i = match.indexOf("\n", i + 1)) [line, lineStart] = [line + 1, offset + i + 1];
    offset += match.length;
    return match;
  }

  function skipBlank(): void {
    while (take(/\s+|#.*/y) !== "");
  }

  function readValue(): string {
    const start = here();
    if (take(/"/y) === "") return take(/[^\s=[\],"#]*/y);
    let value = "";
    while (take(/"/y) === "") {
      if (offset >= text.length) fail("this string has no closing quote", start);
      value += take(/\\"/y) === "" ? take(/[^"\\]+|\\\\?/y).replace("\\\\", "\\") : '"';
    }
    return value;
  }

  function readVector(key: string): Attribute[] {
    const attributes: Attribute[] = [];
    for (skipBlank(); take(/]/y) === ""; skipBlank()) {
      attributes.push(readAttribute(true));
      skipBlank();
      if (take(/,/y) === "" && text[offset] !== "]") expected(`"," or "]" in ${key}`);
    }
    return attributes;
  }

  function readAttribute(isNested: boolean): Attribute {
    const position = here();
    if (++count > MAX_ATTRIBUTES) fail(`expected at most ${MAX_ATTRIBUTES} attributes`);
    const key = take(/\w{1,64}/y).toUpperCase() || expected(`the name of an attribute${isNested ? ' or "]"' : ""}`);
    take(/[ \t]*/y);
    if (take(/=[ \t]*/y) === "") fail(`expected "=" after ${key}; put values that contain spaces in double quotes`);
    if (isNested && text[offset] === "[") fail("brackets cannot be nested");
    return { key, value: take(/\[/y) === "" ? readValue() : readVector(key), ...position };
  }

  const attributes: Attribute[] = [];
  skipBlank();
  if (text[offset] === "<") fail("templates in XML are not supported; send KEY = VALUE text");
  for (; offset < text.length; skipBlank()) attributes.push(readAttribute(false));
  return attributes;
}
