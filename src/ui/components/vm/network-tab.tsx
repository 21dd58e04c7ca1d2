/** A VM's NICs, the firewalls that apply to it, and the port forwards that lead to it. */
import type { JSX } from "preact";
import { formatPairs } from "../../../base/text/option-values.ts";
import { formatCount } from "../../../base/text/words.ts";
import type { Firewall__Output, PortForward__Output } from "../../../gen/roost/v1/network.ts";
import type { ListFirewallsResponse__Output, ListPortForwardsResponse__Output } from "../../../gen/roost/v1/resource.ts";
import type { Nic__Output } from "../../../gen/roost/v1/vm.ts";
import { ALL_VMS } from "../../../model/vm/selector.ts";
import { formatPort } from "../../../model/network/port-forward.ts";
import { canViewCluster, eventVmId, getVdcName, hasRole, readAll, useLoader, type Vm } from "../../client/store.ts";
import { NIC_MODELS } from "../../view-models/vm-hardware.ts";
import { ErrorMessage, Skeleton } from "../basics.tsx";
import { AddRuleButton, ConnectionTest, FirewallRules } from "../firewalls.tsx";
import { DeleteButton, FormButton } from "../form/button.tsx";
import { Table } from "../table.tsx";
import { FloatingIps } from "./floating-ips.tsx";
import { formatNic, matchNics, NicActions, PendingChange } from "./hardware-tab.tsx";
import { findKind } from "../../../model/resources.ts";
import { ResourceActions } from "../../pages/resources.tsx";
import { InboundPaths } from "../inbound-paths.tsx";
import { formatNicVlans } from "../../../model/network/vlans.ts";

export function NetworkTab({ vm }: { vm: Vm }): JSX.Element {
  return (
    <>
      {vm.instance === null && <InboundPaths vm={vm.name} />}
      <Nics vm={vm} />
      <FloatingIps vm={vm} />
      <Access vm={vm} />
      <ConnectionTest key={vm.id} destination={vm.name} />
    </>
  );
}

function Nics({ vm }: { vm: Vm }): JSX.Element {
  const nics = matchNics(vm).map((change, i) => ({ ...change, name: `NIC ${i + 1}` }));
  const formatAddresses = ({ ip, mac }: Nic__Output): string =>
    [...new Set([ip, ...vm.addresses.filter((address) => address.mac === mac).map((address) => address.ip)])].filter(Boolean).join(", ");
  return (
    <section class="stack">
      <div class="head">
        <h2>Network interfaces</h2>
        <FormButton vdc={getVdcName(vm)} form={(forms) => forms.addNic(vm)}>
          Add NIC
        </FormButton>
      </div>
      {nics.length === 0 && <p class="soft">{vm.name} has no network interfaces.</p>}
      <Table
        rows={nics}
        rowKey={({ key }) => key}
        columns={[
          ["Name", ({ name }) => name, "lo"],
          ["Network", ({ device }) => device.network || [`bridge ${device.bridge}`, formatNicVlans(device)].filter(Boolean).join(", ")],
          [
            "IP address",
            (nic) => (
              <>
                {formatAddresses(nic.device) || "–"}
                {nic.device.allowedAddresses.length > 0 && <div class="soft">Also allowed: {nic.device.allowedAddresses.join(", ")}</div>}
                <PendingChange change={nic} format={formatNic} isHotplug={vm.hotplugDevices.includes(nic.key)} />
              </>
            ),
            "text",
          ],
          ["MAC address", ({ device }) => device.mac, "lo"],
          ["Model", ({ device }) => NIC_MODELS[device.model || "virtio"], "lo"],
        ]}
        actions={({ next, name }) => next !== undefined && <NicActions vm={vm} nic={next} name={name} />}
      />
    </section>
  );
}

function Access({ vm }: { vm: Vm }): JSX.Element {
  const { value, error } = useLoader(vm.id, ["firewall", "port-forward", (event) => eventVmId(event) === vm.id], () =>
    Promise.all([
      readAll("/firewalls", (page: ListFirewallsResponse__Output) => page.firewalls),
      canViewCluster() ? readAll("/port-forwards", (page: ListPortForwardsResponse__Output) => page.portForwards) : null,
    ]),
  ).value;
  if (value === null)
    return error === null ? <Skeleton /> : <ErrorMessage what="Could not load firewalls and port forwards." error={error} />;
  const [firewalls, forwards] = value;
  const vdc = getVdcName(vm);
  const usable = firewalls.rows.filter((one) => ["", vdc].includes(one.vdc));
  const { applied = [], others = [] } = Object.groupBy(usable, (one) => (one.matchedVms.includes(vm.name) ? "applied" : "others"));
  return (
    <>
      <section class="stack">
        <div class="head">
          <div>
            <h2>Firewalls</h2>
            <p class="soft">
              {applied.length > 0
                ? "Deny rules come first, then allow rules, then the default."
                : `No firewall ${canViewCluster() ? `applies to ${vm.name}, so its traffic is unrestricted` : `of vdc ${vdc} applies to ${vm.name}`}.`}
              {!canViewCluster() && " Cluster-wide firewalls may apply too."}
            </p>
          </div>
          <div class="acts">
            {others.length > 0 && (
              <FormButton vdc={vdc} form={(forms) => forms.attachFirewall(vm, others)}>
                Attach firewall
              </FormButton>
            )}
            <FormButton
              vdc={vdc}
              form={(forms) =>
                forms.createResource("firewall", {
                  name: applied.length === 0 ? vm.name : "",
                  vms: vm.name,
                  ...(!canViewCluster() && { vdc }),
                })
              }
            >
              Create firewall
            </FormButton>
          </div>
        </div>
        {applied.map((firewall) => (
          <Firewall key={firewall.name} vm={vm} firewall={firewall} />
        ))}
      </section>
      {forwards !== null && <PortForwards vm={vm} forwards={forwards.rows.filter((forward) => forward.vm === vm.name)} />}
    </>
  );
}

function Firewall({ vm, firewall }: { vm: Vm; firewall: Firewall__Output }): JSX.Element {
  const { name, vms, labels, matchedVms } = firewall;
  const vdc = firewall.vdc || null;
  const isByName = vms.includes(vm.name);
  const isOnlyTarget = isByName && vms.length === 1 && Object.keys(labels).length === 0;
  return (
    <div>
      <div class="head">
        <p>
          <b>{name}</b>{" "}
          <span class="soft">
            applies {isByName ? "by name" : vms.includes(ALL_VMS) ? "to all VMs" : `by label ${formatPairs(labels, ", ")}`}
            {matchedVms.length > 1 && `, shared with ${formatCount(matchedVms.length - 1, "other VM")}`}
          </span>
        </p>
        <div class="acts">
          <AddRuleButton firewall={firewall} />
          <FormButton vdc={vdc} form={(forms) => forms.editResource("firewall", firewall)}>
            Edit<span class="hear"> firewall {name}</span>
          </FormButton>
          {isOnlyTarget && (
            <DeleteButton vdc={vdc} what={`firewall ${name}`} form={(forms) => forms.deleteResource("firewall", firewall)} />
          )}
          {isByName && (
            <FormButton vdc={vdc} form={(forms) => forms.detachFirewall(vm, firewall)}>
              Detach<span class="hear"> firewall {name}</span>
            </FormButton>
          )}
        </div>
      </div>
      <FirewallRules firewall={firewall} />
    </div>
  );
}

function PortForwards({ vm, forwards }: { vm: Vm; forwards: PortForward__Output[] }): JSX.Element {
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>Port forwards</h2>
          <p class="soft">
            {forwards.length === 0
              ? `${vm.name} has no port forwards. ${hasRole("admin", null) ? "Create" : "An admin can create"} one to reach it from outside the cluster.`
              : "Nodes that accept inbound connections forward the node port to this VM."}
          </p>
        </div>
        <FormButton role="admin" form={(forms) => forms.createResource("port-forward", { vm: vm.name })}>
          Create port forward
        </FormButton>
      </div>
      <Table
        rows={forwards}
        rowKey={({ name }) => name}
        columns={[
          ["Name", ({ name }) => name, "lo"],
          ["Node port", formatPort],
          ["VM port", ({ vmPort }) => vmPort],
        ]}
        actions={(forward) => <ResourceActions kind={findKind("port-forward")!} resource={forward} />}
      />
    </section>
  );
}
