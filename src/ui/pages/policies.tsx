/** Placement policies, with the problems that the linter finds in them. */
import type { JSX } from "preact";
import type { LintPoliciesResponse__Output, Policy__Output } from "../../gen/roost/v1/policy.ts";
import { Prose } from "../components/basics.tsx";
import { FormButton } from "../components/form/button.tsx";
import { useQuery } from "../client/store.ts";
import { ResourceSection } from "./resources.tsx";

export function Policies(): JSX.Element {
  const report = useQuery<LintPoliciesResponse__Output>("/policies/lint", ["policy", "node", "vm.created"], {}).value.value;
  const toggle = ({ id, name, enabled }: Policy__Output): JSX.Element => (
    <FormButton form={(forms) => forms.setPolicyEnabled({ id, name }, enabled === false)}>
      {enabled === false ? "Enable" : "Disable"}
    </FormButton>
  );
  return (
    <ResourceSection kind="policy" isPage refreshOn={["vm.created", "vm.deleted"]} actions={toggle}>
      {report?.findings.map(({ message, severity, policies }) => (
        <p key={message} class={severity === "error" ? "note bad" : "note"}>
          <b>{policies.join(", ")}</b>: <Prose text={message} />
        </p>
      ))}
    </ResourceSection>
  );
}
