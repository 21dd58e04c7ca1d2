/** Checks and steps that the product does not pass yet. Delete an entry, and its uses, together with the fix. */
export const IS_SWITCHED_OFF = {
  /** Two uses of a file that conflict are a violation even if an image lock stops the second. */
  "conflict that a lock stops": true,
  /** A stored reference never comes to mean another file that has taken its name. */
  "reused name": true,
  /** A VM that names a file in a local pool goes to the node that has it, or is refused like its dry run. */
  "file on another node": true,
} as const satisfies Record<string, boolean>;
