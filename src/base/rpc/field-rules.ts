/** Rules that the comment of a field in proto/ states in a fixed form. The generated types and the OpenAPI document follow them. */

/** The closed set of a string field: `One of: raw, qcow2.` or `One of: raw, qcow2, or empty.` Null if the set is open. */
export function parseAllowedValues(comment: string | null | undefined): string[] | null {
  const list = /\bOne of: ([^.]+)\./.exec(comment ?? "")?.[1];
  return list?.split(/,\s+/).map((value) => (/^or\s+empty$/.test(value) ? "" : value)) ?? null;
}

/** True if a request must set the field: its comment starts with `Required.` */
export function isRequiredField(comment: string | null | undefined): boolean {
  return comment?.startsWith("Required.") === true;
}
