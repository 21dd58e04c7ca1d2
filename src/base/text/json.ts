/** The way to read JSON that another machine may have written. scripts/tidy/unchecked-json.ts lists every other. */
import { damaged } from "../errors.ts";
import { tryParseJson } from "../failures.ts";
import { type Schema, validateSchema } from "../schema.ts";

/**
 * @param what names the text in the error, such as `the record marks.web in pool fast`
 * @throws RoostError `damaged` unless the text is JSON that matches the schema
 */
export function parseJsonAs<T>(schema: Schema<T>, json: string, what: string, hint?: string): T {
  const value = tryParseJson(json);
  const problem = value === undefined ? ": expected JSON" : validateSchema(schema, value);
  // The path has keys of the writer's choice.
  if (problem !== null) throw damaged(`${what} (${problem.replace(/^(?:\.|: )/, "").slice(0, 200)})`, hint);
  return value as T;
}
