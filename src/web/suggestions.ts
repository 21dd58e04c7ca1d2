/** Any response may have a warning or a reason that names a command. On request, it also lists those commands (docs/reference/rest.md#suggested-commands). */
import type { IncomingMessage } from "node:http";
import { listSuggestions } from "../base/text/suggestions.ts";

const HEADER = "roost-suggestions";

/** What users have written suggests nothing. */
const USER_FIELDS: ReadonlySet<string> = new Set(["definition", "nextDefinition", "description", "labels"]);

export function withSuggestions({ headers }: Pick<IncomingMessage, "headers">, body: object): object {
  if (headers[HEADER] !== "true") return body;
  const texts: string[] = [];
  collectTexts(body, texts);
  return texts.length === 0 ? body : { ...body, suggestions: listSuggestions(...new Set(texts)) };
}

function collectTexts(value: unknown, texts: string[]): void {
  if (typeof value === "string" && value.includes("`roost ")) texts.push(value);
  if (typeof value !== "object" || value === null) return;
  for (const [key, part] of Object.entries(value)) if (!USER_FIELDS.has(key)) collectTexts(part, texts);
}
