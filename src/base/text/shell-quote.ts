/** Quotes a word for a POSIX shell, if it needs that. zsh expands a word that starts with `=`. */
export function shellQuote(word: string): string {
  return /^(?!=)[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`;
}
