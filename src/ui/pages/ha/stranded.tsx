/** The VMs that are still on a fenced node. They have no failover, so no timeline shows them. */
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import { nodes, type VmRow, vmsByNode } from "../../client/store.ts";
import { Prose } from "../../components/basics.tsx";
import { Table } from "../../components/table.tsx";
import { byName } from "../../format/text.ts";

export function listStrandedVms(): VmRow[] {
  const fenced = nodes.value.filter(({ state }) => state === "fenced");
  return fenced.flatMap(({ name }) => (vmsByNode.value.get(name) ?? []).filter(({ state }) => state === "unknown")).toSorted(byName);
}

export function StrandedVms({ vms, isTitle }: { vms: readonly VmRow[]; isTitle: boolean }): JSX.Element {
  const Heading = isTitle ? "h1" : "h2";
  return (
    <section class="stack">
      <Heading>{formatCount(vms.length, "VM")} did not fail over.</Heading>
      <Table
        rows={vms}
        error={null}
        rowKey={({ id }) => id}
        columns={[
          ["VM", ({ name }) => <a href={`/vms/${encodeURIComponent(name)}?tab=where`}>{name}</a>],
          ["Node", ({ node }) => node],
          ["Reason", ({ reason }) => <Prose text={reason} />, "text"],
        ]}
      />
    </section>
  );
}
