/** Says below a page that its feature is less tested than the others. */
import type { JSX } from "preact";
import { listPageNotes } from "../../model/features.ts";
import { DocsLink } from "./basics.tsx";

export function MaturityNotes({ docs }: { docs: string }): JSX.Element {
  return (
    <>
      {listPageNotes(docs).map((note) => (
        <p key={note} class="soft">
          {note} <DocsLink page="reference/features">About maturity</DocsLink>
        </p>
      ))}
    </>
  );
}
