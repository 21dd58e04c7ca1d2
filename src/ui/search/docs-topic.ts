/** A row of /docs/index.json, which scripts/docs/site.ts writes. */
export interface DocsTopic {
  /** Its title. */
  page: string;
  /** Empty for the whole page. */
  section: string;
  href: string;
}
