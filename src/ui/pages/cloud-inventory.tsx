/** What a vSphere cloud has. */
import type { JSX } from "preact";
import { formatBytes, formatMib } from "../../base/units.ts";
import type { DiscoverCloudResponse__Output, InventoryVm__Output } from "../../gen/roost/v1/cloud.ts";
import { PERIODIC, useQuery } from "../client/store.ts";
import { StatusBadge } from "../components/basics.tsx";
import { FormButton } from "../components/form/button.tsx";
import { Table } from "../components/table.tsx";
import { objectPath } from "../router.ts";

export function CloudInventory({ name }: { name: string }): JSX.Element {
  const { value, error } = useQuery<DiscoverCloudResponse__Output>(`/clouds/${encodeURIComponent(name)}/inventory`, [PERIODIC]).value;
  return (
    <>
      <section class="stack">
        <div>
          <h1>Cloud {name}</h1>
          <p class="soft">{value?.product}</p>
        </div>
        <Table
          rows={value?.vms}
          error={error}
          rowKey={({ id }) => id}
          searchTerms={(vm) => [vm.name, vm.id, vm.state, vm.host, vm.os]}
          columns={[
            ["VM", (vm) => vm.name, "clip"],
            ["State", ({ state }) => <StatusBadge shape={state === "running" ? "run" : "off"}>{state}</StatusBadge>],
            ["Host", (vm) => vm.host, "lo"],
            ["CPUs", (vm) => vm.cpus, "n lo"],
            ["Memory", (vm) => formatMib(vm.memoryMib), "n lo"],
            ["Used", (vm) => formatBytes(vm.usedBytes), "n lo"],
          ]}
          actions={(vm) => <VmActions cloud={name} vm={vm} />}
        />
      </section>
      {value && (
        <section class="stack">
          <h2>Hosts and datastores</h2>
          <Table
            rows={value.hosts}
            error={null}
            rowKey={(host) => host.name}
            columns={[
              ["Host", (host) => host.name, "clip"],
              ["State", (host) => host.state],
              ["CPUs", (host) => host.cpus, "n lo"],
              ["Memory", (host) => formatBytes(host.memoryBytes), "n lo"],
            ]}
          />
          <Table
            rows={value.datastores}
            error={null}
            rowKey={(datastore) => datastore.name}
            columns={[
              ["Datastore", (datastore) => datastore.name, "clip"],
              ["Type", (datastore) => datastore.type],
              ["Size", (datastore) => formatBytes(datastore.capacityBytes), "n lo"],
              ["Free", (datastore) => formatBytes(datastore.freeBytes), "n lo"],
            ]}
          />
        </section>
      )}
    </>
  );
}

function VmActions({ cloud, vm }: { cloud: string; vm: InventoryVm__Output }): JSX.Element {
  const name = <span class="hear"> {vm.name}</span>;
  if (vm.managedAs !== "") return <a href={objectPath({ kind: "vm", name: vm.managedAs })}>Managed as {vm.managedAs}</a>;
  return (
    <>
      {vm.state !== "template" && vm.state !== "moved" && (
        <FormButton role="admin" form={(forms) => forms.adoptInstance(cloud, vm)}>
          Adopt{name}
        </FormButton>
      )}
      <FormButton role="admin" form={(forms) => forms.importInstance(cloud, vm)}>
        Import{name}
      </FormButton>
    </>
  );
}
