/** Virtual networks with their addresses, forwards, and the firewalls of VMs. */
import type { JSX } from "preact";
import type {
  Firewall__Output,
  ListFirewallsResponse__Output,
  ListForwardsResponse__Output,
  ListNetworksResponse__Output,
  Network__Output,
} from "../../gen/roost/v1/network.ts";
import { Ask, Deleting } from "../parts/ask.tsx";
import { Ghost, Refused, State } from "../parts/basics.tsx";
import { seesCluster, useReading } from "../store.ts";
import { count, figure, names } from "../text.ts";

export function Networks(): JSX.Element {
  const { value, refusal } = useReading<ListNetworksResponse__Output>("/networks", ["network", "node", "vm"]).value;
  return (
    <>
      <div class="head">
        <h1>
          {value === null
            ? "Networks"
            : value.networks.length === 0
              ? "There is no virtual network."
              : `${count(value.networks.length, "network")}.`}
        </h1>
        <Ask kind="main" role="admin" form={(forms) => forms.createNetwork()}>
          Make a network
        </Ask>
      </div>
      <Refused what="The networks could not be read." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      {value !== null && value.networks.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Name</th>
              <th>Addresses</th>
              <th class="n lo">Leased</th>
              <th>State</th>
              <th class="lo">Gateway</th>
              <th class="lo">DNS</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {value.networks.map((network) => (
              <Row key={network.id} network={network} />
            ))}
          </tbody>
        </table>
      )}
      {seesCluster() && <Forwards networks={value?.networks ?? []} />}
      {seesCluster() && <Firewalls />}
    </>
  );
}

function Row({ network }: { network: Network__Output }): JSX.Element {
  const outgoing = network.nodes.filter(({ mode }) => mode === "outgoing").map(({ node }) => node);
  const troubled = network.nodes.filter(({ problem }) => problem !== "");
  return (
    <tr>
      <td class="clip">{network.name}</td>
      <td>
        {network.subnet}
        <div class="soft lo">{kindOf(network)}</div>
      </td>
      <td class="n lo">
        {figure(network.leased)} of {figure(network.size)}
      </td>
      <td>
        {troubled.length === 0 ? (
          <State shape="run">{outgoing.length === 0 ? "on all nodes" : `VMs only reach out on ${names(outgoing)}`}</State>
        ) : (
          <State shape="wait">{`${names(troubled.map(({ node }) => node))}: ${troubled[0]?.problem}`}</State>
        )}
      </td>
      <td class="lo clip">{network.gateway || "none"}</td>
      <td class="lo clip">{network.dns.join(", ") || network.gateway || "none"}</td>
      <td class="n">
        <span class="acts">
          <Ask role="admin" form={(forms) => forms.changeNetwork(network)}>
            Change
          </Ask>
          {network.leased === 0 && (
            <Deleting role="admin" what={`network ${network.name}`} form={(forms) => forms.deleteNetwork(network)} />
          )}
        </span>
      </td>
    </tr>
  );
}

function kindOf({ hostBridge, vlan, fixed, first, last }: Network__Output): string {
  const addresses = fixed.length === 0 ? `${first} to ${last}` : names(fixed.map(({ ip }) => ip));
  return hostBridge === "" ? addresses : `${addresses}, on ${vlan === 0 ? "the LAN" : `VLAN ${vlan}`} of ${hostBridge}`;
}

function Forwards({ networks }: { networks: readonly Network__Output[] }): JSX.Element {
  const { value, refusal } = useReading<ListForwardsResponse__Output>("/forwards", ["network", "vm"]).value;
  const routed = networks.filter(({ hostBridge }) => hostBridge === "").map(({ name }) => name);
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>Forwards</h2>
          <p class="soft">A port of every node leads to a port of a VM, wherever the VM runs.</p>
        </div>
        {routed.length > 0 && (
          <Ask role="admin" form={(forms) => forms.addForward(routed)}>
            Forward a port
          </Ask>
        )}
      </div>
      <Refused what="The forwards could not be read." refusal={refusal} />
      {value !== null && value.forwards.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Port</th>
              <th>Leads to</th>
              <th class="lo">Network</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {value.forwards.map(({ network, port, protocol, vm, vmPort }) => (
              <tr key={`${port}/${protocol}`}>
                <td>
                  {port}/{protocol}
                </td>
                <td class="clip">
                  {vm}, port {vmPort}
                </td>
                <td class="lo">{network}</td>
                <td class="n">
                  <Deleting
                    role="admin"
                    what={`forward ${port}/${protocol}`}
                    form={(forms) => forms.removeForward({ network, port, protocol, vm, vmPort })}
                  />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  );
}

function Firewalls(): JSX.Element {
  const { value, refusal } = useReading<ListFirewallsResponse__Output>("/firewalls", ["firewall", "network"]).value;
  return (
    <section class="stack">
      <div class="head">
        <div>
          <h2>Firewalls</h2>
          <p class="soft">They say who may begin a connection to some VMs. A VM that none is for is open to all.</p>
        </div>
        <Ask form={(forms) => forms.setFirewall(null)}>Make a firewall</Ask>
      </div>
      <Refused what="The firewalls could not be read." refusal={refusal} />
      {value !== null && value.firewalls.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Name</th>
              <th>For</th>
              <th>Lets in</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {value.firewalls.map((firewall) => (
              <tr key={firewall.name}>
                <td class="clip">{firewall.name}</td>
                <td>{isFor(firewall)}</td>
                <td>{firewall.allow.join(", ") || "nothing"}</td>
                <td class="n">
                  <span class="acts">
                    <Ask form={(forms) => forms.setFirewall(firewall)}>Change</Ask>
                    <Deleting what={`firewall ${firewall.name}`} form={(forms) => forms.deleteFirewall(firewall)} />
                  </span>
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  );
}

function isFor({ vms, labels }: Firewall__Output): string {
  return [...vms, ...Object.entries(labels).map(([key, value]) => `${key}=${value}`)].join(", ") || "–";
}
