/** The floating IPs that lead to a VM, or that it may use. */
import type { JSX } from "preact";
import type { ListFloatingIpsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import { eventVmId, getVdcName, readAll, useLoader, type Vm } from "../../client/store.ts";
import { ErrorMessage, Skeleton } from "../basics.tsx";
import { FormButton } from "../form/button.tsx";
import { Table } from "../table.tsx";

export function FloatingIps({ vm }: { vm: Vm }): JSX.Element {
  const { value, error } = useLoader(`floating-ips/${vm.id}`, ["floating-ip", "edge", (event) => eventVmId(event) === vm.id], () =>
    readAll("/floating-ips", (page: ListFloatingIpsResponse__Output) => page.floatingIps),
  ).value;
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what="Could not load floating IPs." error={error} />;
  const vdc = getVdcName(vm);
  const used = value.rows.filter((one) => one.vm === vm.name || one.matchedVms.includes(vm.name));
  const free = value.rows.filter((one) => one.external && one.vm === "" && one.vdc === vdc);
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>Floating IPs</h2>
          <p class="soft">
            A floating IP from a LAN makes this VM reachable there, and keeps its connections open during a live migration.
          </p>
        </div>
        {!used.some(({ external }) => external) && (
          <div class="acts">
            {free.length > 0 && (
              <FormButton vdc={vdc} form={(forms) => forms.attachFloatingIp(vm, free)}>
                Attach floating IP
              </FormButton>
            )}
            <FormButton vdc={vdc} form={(forms) => forms.createResource("floating-ip", { vm: vm.name, vdc })}>
              Create floating IP
            </FormButton>
          </div>
        )}
      </div>
      <Table
        rows={used}
        rowKey={({ id }) => id}
        columns={[
          ["Name", ({ name }) => name, "lo"],
          ["Address", ({ ip }) => ip],
          ["Network", ({ network }) => network, "lo"],
          ["State", ({ edge }) => (edge ? [edge.state, edge.problem].filter(Boolean).join(": ") : "shared by a group"), "text"],
        ]}
        actions={(floatingIp) =>
          floatingIp.external && (
            <FormButton vdc={vdc} form={(forms) => forms.detachFloatingIp(floatingIp)}>
              Detach<span class="hear"> floating IP {floatingIp.name}</span>
            </FormButton>
          )
        }
      />
    </section>
  );
}
