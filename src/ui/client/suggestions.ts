/** The commands that the server's messages name. Each response lists its own, and a message shows them as links (../format/hints.ts). */
import type { Suggestion } from "../../base/text/suggestions.ts";

/** Asks the server for them. */
export const SUGGESTIONS_HEADER = { "roost-suggestions": "true" } as const;

/** By their text. */
export const suggestions = new Map<string, Suggestion>();

export function noteSuggestions(body: unknown): void {
  for (const suggestion of (body as { suggestions?: Suggestion[] } | null)?.suggestions ?? []) suggestions.set(suggestion.text, suggestion);
}
