/** Policies: which VMs belong together, apart, or on certain nodes. */
import type { JSX } from "preact";
import type { LintPoliciesResponse__Output, ListPoliciesResponse__Output, Policy__Output } from "../../gen/roost/v1/policy.ts";
import { Ask, Deleting } from "../parts/ask.tsx";
import { Ghost, Refused, State } from "../parts/basics.tsx";
import { useReading } from "../store.ts";
import { count, names } from "../text.ts";

export function Policies(): JSX.Element {
  const { value, refusal } = useReading<ListPoliciesResponse__Output>("/policies", ["policy", "vm.created", "vm.deleted"]).value;
  const findings =
    useReading<LintPoliciesResponse__Output>("/policies/lint", ["policy", "node", "vm.created"], {}).value.value?.findings ?? [];
  return (
    <>
      <div class="head">
        <div>
          <h1>
            {value === null
              ? "Policies"
              : value.policies.length === 0
                ? "VMs run wherever there is room."
                : findings.length === 0
                  ? `${count(value.policies.length, "policy", "policies")}, and nothing is wrong with ${value.policies.length === 1 ? "it" : "them"}.`
                  : `Something is wrong with ${names([...new Set(findings.flatMap(({ policies }) => policies))])}.`}
          </h1>
          <p class="soft">A policy keeps VMs together, apart, or on certain nodes.</p>
        </div>
        <Ask kind="main" form={(forms) => forms.createPolicy()}>
          Make a policy
        </Ask>
      </div>
      <Refused what="The policies could not be read." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      {findings.map(({ message, severity }) => (
        <p key={message} class={severity === "error" ? "note bad" : "note"}>
          {message}
        </p>
      ))}
      {value !== null && value.policies.length > 0 && (
        <table class="listed">
          <thead>
            <tr>
              <th>Name</th>
              <th class="lo">VMs</th>
              <th>Rule</th>
              <th>State</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {value.policies.map((policy) => (
              <Row key={policy.id} policy={policy} />
            ))}
          </tbody>
        </table>
      )}
    </>
  );
}

function ruleOf({ rule, nodes, nodeLabels, zones, place }: Policy__Output): string {
  const where =
    place !== ""
      ? `run on ${place.replace("-", " ")}`
      : `run on ${[...nodes, ...Object.entries(nodeLabels).map(([key, value]) => `${key}=${value}`), ...zones.map((zone) => `zone ${zone}`)].join(", ")}`;
  return `${rule.replace("-", " ")} ${where}`;
}

function Row({ policy }: { policy: Policy__Output }): JSX.Element {
  const isOn = policy.enabled !== false;
  return (
    <tr>
      <td class="clip">{policy.name}</td>
      <td class="lo" title={policy.vms.join(", ")}>
        {names(policy.vms) || "none now"}
      </td>
      <td class="text">{ruleOf(policy)}</td>
      <td>
        <State shape={isOn ? "run" : "off"}>{isOn ? "holds" : "off"}</State>
      </td>
      <td class="n">
        <span class="acts">
          <Ask form={(forms) => forms.changePolicy(policy)}>Change</Ask>
          <Ask form={(forms) => (isOn ? forms.disablePolicy : forms.enablePolicy)(policy.name)}>{isOn ? "Turn off" : "Turn on"}</Ask>
          <Deleting what={`policy ${policy.name}`} form={(forms) => forms.deletePolicy(policy)} />
        </span>
      </td>
    </tr>
  );
}
