/** Offers the other nodes while the serving one is unreachable or cut off. */
import type { JSX } from "preact";
import { continueOn, handoverLinks } from "../client/handover.ts";
import { compareNames } from "../format/text.ts";

/** These are buttons, not links, so that nobody copies a URL that logs its recipient in as them. */
export function OtherNodes(): JSX.Element | null {
  const others = handoverLinks.value.filter(({ url }) => url !== location.origin).toSorted((a, b) => compareNames(a.node, b.node));
  if (others.length === 0) return null;
  return (
    <span class="acts other-nodes">
      {others.map((other) => (
        <button key={other.node} type="button" title={other.url} onClick={() => continueOn(other)}>
          Continue on {other.node}
        </button>
      ))}
    </span>
  );
}
