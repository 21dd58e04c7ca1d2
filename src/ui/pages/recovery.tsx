/** The review after a state restore or recovery. */
import type { JSX } from "preact";
import { capitalize, formatCount, formatList } from "../../base/text/words.ts";
import type { GetRecoveryResponse__Output } from "../../gen/roost/v1/recovery.ts";
import { describeOutcome } from "../../model/recovery/wording.ts";
import { useQuery } from "../client/store.ts";
import { Prose } from "../components/basics.tsx";
import { FormButton } from "../components/form/button.tsx";
import { Table } from "../components/table.tsx";

function formatHeading({ review, differences }: GetRecoveryResponse__Output): string {
  if (differences.length > 0) return `The pools and the state differ in ${formatCount(differences.length, "object")}.`;
  return review === null ? "The pools agree with the state." : `The ${review.cause} is waiting for your review.`;
}

export function Recovery(): JSX.Element {
  const { value, error } = useQuery<GetRecoveryResponse__Output>("/recovery", ["cluster", "node", "pool", "vm", "firewall", "user"]).value;
  const { review = null, differences, unsearched = [], heldVms = [], credentials = [], read } = value ?? {};
  const isOpen = review !== null || (differences ?? []).length + heldVms.length > 0;
  return (
    <>
      <div>
        <h1>{value ? formatHeading(value) : "Recovery"}</h1>
        <p class="soft">
          Each pool keeps a record of its VMs and volumes. After a state restore or a recovery, a VM starts only if its records agree with
          the state. Finishing takes the newer records over, and deletes no file.
        </p>
      </div>
      {isOpen && (
        <div class="acts">
          <FormButton role="admin" form={(forms) => forms.finishRecovery(read?.revision ?? 0)}>
            Finish review
          </FormButton>
        </div>
      )}
      <Table
        rows={differences}
        error={error}
        rowKey={({ kind, id }) => `${kind} ${id}`}
        searchTerms={({ kind, name, vdc }) => [kind, name, vdc]}
        columns={[
          ["Name", ({ name }) => name, "text"],
          ["Kind", ({ kind }) => (kind === "vm" ? "VM" : capitalize(kind)), "lo"],
          ["Vdc", ({ vdc }) => vdc, "lo"],
          ["Since the state", ({ changes }) => capitalize(changes.join(", ")), "text"],
          ["Finishing will", (one) => capitalize(describeOutcome(one)), "text"],
        ]}
      />
      {unsearched.length > 0 && (
        <p class="note">Not compared yet: {formatList(unsearched, 10)}. Each is compared once it is available, also after the review.</p>
      )}
      {heldVms.length > 0 && (
        <section class="stack">
          <h2>VMs that cannot start yet</h2>
          <Table
            rows={heldVms}
            rowKey={({ name }) => name}
            columns={[
              ["VM", ({ name }) => <a href={`/vms/${encodeURIComponent(name)}`}>{name}</a>],
              ["Waiting for", ({ reason }) => <Prose text={reason} period={false} />, "text"],
              ["Missing firewalls", ({ missingFirewalls }) => missingFirewalls.join(", ") || "–", "text lo"],
            ]}
          />
        </section>
      )}
      {credentials.length > 0 && (
        <section class="stack">
          <h2>Credentials that finishing enables</h2>
          <p class="soft">They are as old as the backup. First revoke those that you had revoked since.</p>
          <Table
            rows={credentials}
            rowKey={({ kind, name }) => `${kind} ${name}`}
            columns={[
              ["Name", ({ name }) => name, "text"],
              ["Kind", ({ kind }) => kind, "lo"],
              ["Allows", ({ details }) => details, "text"],
            ]}
          />
        </section>
      )}
    </>
  );
}
