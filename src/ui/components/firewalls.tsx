/** A firewall's rules with their hit counters, and the connection test. */
import { useSignal } from "@preact/signals";
import type { JSX, TargetedSubmitEvent } from "preact";
import { useId } from "preact/hooks";
import type { ExplainConnectionResponse__Output, GetFirewallHitsResponse__Output } from "../../gen/roost/v1/firewall.ts";
import type { Firewall__Output } from "../../gen/roost/v1/network.ts";
import { deniesByDefault, formatRuleKey, listRules } from "../../model/network/firewall.ts";
import { read } from "../client/api.ts";
import { PERIODIC, useLoader, useQuery, vmsByName } from "../client/store.ts";
import { formatNames } from "../format/text.ts";
import { BY_NUMBER, PROTOCOLS, toRuleRow } from "../view-models/firewall-rules.ts";
import { capitalize, ErrorMessage, Prose, StatusBadge } from "./basics.tsx";
import { FormButton } from "./form/button.tsx";
import { Table } from "./table.tsx";

const MAX_SUGGESTIONS = 200;

export function FirewallRules({ firewall }: { firewall: Firewall__Output }): JSX.Element {
  const { name } = firewall;
  const { value } = useQuery<GetFirewallHitsResponse__Output>(`/firewalls/${name}/hits`, ["firewall", PERIODIC]).value;
  const hits = new Map(value?.rules.map((one) => [formatRuleKey({ ...one, firewall: name }), one.hits]));
  const missing = value?.unreachableNodes.map(({ node }) => node) ?? [];
  const [inbound, outbound] = (["inbound", "outbound"] as const).map((one) => (deniesByDefault(firewall, one) ? "denied" : "allowed"));
  return (
    <>
      <Table
        rows={listRules(firewall).map((ref) => ({ ref, ...toRuleRow(ref.rule) }))}
        rowKey={({ ref }) => formatRuleKey(ref)}
        columns={[
          ["Action", ({ ref }) => `${capitalize(ref.action)} ${ref.direction}`, "text"],
          ["Traffic", ({ protocol, ports }) => `${protocol === BY_NUMBER ? "Protocol" : PROTOCOLS[protocol]} ${ports}`, "text"],
          ["Source or destination", ({ source }) => source || "Anywhere", "text"],
          ["Hits", ({ ref }) => hits.get(formatRuleKey(ref))?.toLocaleString("en-US") ?? "–", "n lo"],
        ]}
        actions={({ ref }) => (
          <FormButton vdc={firewall.vdc || null} form={(forms) => forms.removeFirewallRule(firewall, ref)}>
            Remove<span class="hear"> rule {ref.rule}</span>
          </FormButton>
        )}
      />
      <p class="soft">
        Other inbound traffic is {inbound}, and other outbound traffic is {outbound}.
        {missing.length > 0 && ` Hits on ${formatNames(missing)} are not included.`}
      </p>
    </>
  );
}

export function AddRuleButton({ firewall }: { firewall: Firewall__Output }): JSX.Element {
  return (
    <FormButton vdc={firewall.vdc || null} form={(forms) => forms.addFirewallRule(firewall)}>
      Add rule<span class="hear"> to {firewall.name}</span>
    </FormButton>
  );
}

/** Keeps the browser from sending the form, and returns its values. */
export function readSubmitted(event: TargetedSubmitEvent<HTMLFormElement>): Record<string, string> {
  event.preventDefault();
  return Object.fromEntries([...new FormData(event.currentTarget)].map(([key, text]) => [key, (text as string).trim()]));
}

export function ConnectionTest({ destination = "" }: { destination?: string }): JSX.Element {
  const listId = useId();
  const question = useSignal<Record<string, string> | null>(null);
  const asked = question.value;
  const { value, error } = useLoader(asked === null ? "" : JSON.stringify(asked), ["firewall", "vm", "network", "peering"], (left) =>
    read<ExplainConnectionResponse__Output>("/firewall-test", asked ?? {}, left),
  ).value;
  const common = { required: true, autocomplete: "off" };
  return (
    <section class="stack">
      <div>
        <h2>Connection test</h2>
        <p class="soft">See whether a connection is allowed, and which rule decides. No packets are sent.</p>
      </div>
      <form class="acts" onSubmit={(event) => (question.value = readSubmitted(event))}>
        <input {...common} name="source" aria-label="From" placeholder="From VM or IP address" list={listId} />
        <input {...common} name="destination" aria-label="To" placeholder="To VM or IP address" list={listId} defaultValue={destination} />
        <input {...common} name="traffic" aria-label="Protocol and port" placeholder="tcp/5432" />
        <select name="ipv6" aria-label="IP version">
          <option value="false">IPv4</option>
          <option value="true">IPv6</option>
        </select>
        <button type="submit">Test connection</button>
        <datalist id={listId}>
          {[...vmsByName.value.keys()].slice(0, MAX_SUGGESTIONS).map((name) => (
            <option key={name} value={name} />
          ))}
        </datalist>
      </form>
      <ErrorMessage what="Could not test the connection." error={error} />
      <div aria-live="polite">{value !== null && error === null && <TestResult result={value} />}</div>
    </section>
  );
}

function TestResult({ result }: { result: ExplainConnectionResponse__Output }): JSX.Element {
  const renderVerdict = ({ allowed }: { allowed: boolean }): JSX.Element => (
    <StatusBadge shape={allowed ? "run" : "bad"}>{allowed ? "Allowed" : "Denied"}</StatusBadge>
  );
  return (
    <>
      <p>
        {renderVerdict(result)} from {result.sourceAddress} to {result.destinationAddress}
      </p>
      {result.warnings.map((warning) => (
        <p key={warning} class="note">
          <b class="st wait">Warning:</b> <Prose text={warning} />
        </p>
      ))}
      <Table
        rows={result.checks}
        rowKey={({ stage, reason }) => stage + reason}
        columns={[
          ["Check", ({ stage }) => capitalize(stage), "lo"],
          ["Result", renderVerdict],
          ["Reason", ({ reason }) => <Prose text={reason} period={false} />, "text"],
        ]}
      />
    </>
  );
}
