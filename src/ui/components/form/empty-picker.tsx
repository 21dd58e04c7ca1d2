/** Says that a field has nothing to pick, and offers the form that creates it. */
import type { JSX } from "preact";
import { isTenantKind, kindNoun } from "../../../model/resource.ts";
import { findKind } from "../../../model/resources.ts";
import { findOperatedVdc, hasRole } from "../../client/store.ts";
import type { EmptyChoice } from "../../forms/form.ts";
import { FormButton } from "./button.tsx";

export function EmptyPicker({ noun, kind: kindName = "", isForAdmins, vdc = "" }: EmptyChoice): JSX.Element {
  const kind = findKind(kindName);
  const role = kind === undefined || isForAdmins ? "admin" : kind.permissions.write;
  const owner = kind !== undefined && !isForAdmins && isTenantKind(kind) ? vdc || findOperatedVdc() : null;
  const typed = owner === null || vdc === "" ? {} : { vdc };
  return (
    <div class="acts">
      <span class="st wait">
        {vdc === "" ? `There is no ${noun} yet.` : `No ${noun} is available to vdc ${vdc}.`}
        {kind !== undefined && !hasRole(role, owner) && " Ask an admin for one."}
      </span>
      {kind !== undefined && (
        <FormButton
          role={role}
          vdc={owner}
          form={(forms) => (kind.name === "pool" ? forms.createPool() : forms.createResource(kind.name, typed))}
        >
          Create {kindNoun(kind)}
        </FormButton>
      )}
    </div>
  );
}
