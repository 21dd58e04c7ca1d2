/** Says that automatic deletion is on hold, on the pages whose rows then stop expiring. */
import type { JSX } from "preact";
import type { GetRetentionResponse__Output } from "../../../gen/roost/v1/retention.ts";
import { hasRole, useQuery } from "../../client/store.ts";
import { DocsLink } from "../../components/basics.tsx";
import { FormButton } from "../../components/form/button.tsx";

export function HoldNotice(): JSX.Element | null {
  const hold = useQuery<GetRetentionResponse__Output>(hasRole("viewer", null) ? "/retention" : "", ["retention"]).value.value?.hold;
  if (hold === undefined || hold === null) return null;
  return (
    <p class="note" role="status">
      <span>
        Automatic deletion is on hold, because {hold.reason}. <DocsLink page="explanation/safeguards#automatic-deletion" />
      </span>{" "}
      <FormButton role="admin" form={(forms) => forms.releaseDeletionHold()}>
        Release hold
      </FormButton>
    </p>
  );
}
