/** Virtual networks with their addresses, forwards, and the firewalls of VMs. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type {
  Firewall__Output,
  ListFirewallsResponse__Output,
  ListForwardsResponse__Output,
  ListNetworksResponse__Output,
  Network__Output,
} from "../../gen/roost/v1/network.ts";
import { Ask } from "../parts/ask.tsx";
import { Action, Ghost, Refused, State } from "../parts/basics.tsx";
import { Deleting, Field, TextField, useSending } from "../parts/forms.tsx";
import { may, seesCluster, useReading } from "../store.ts";
import { count, names } from "../text.ts";

export function Networks(): JSX.Element {
  const { value, refusal } = useReading<ListNetworksResponse__Output>("/networks", ["network", "node", "vm"]).value;
  const { sending, refused } = useSending();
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
      {refused}
      <Refused what="The networks could not be read." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      {value !== null && value.networks.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Name</th>
              <th>Addresses</th>
              <th class="n">Leased</th>
              <th>State</th>
              <th class="lo">Gateway</th>
              <th class="lo">DNS</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {value.networks.map((network) => (
              <Row
                key={network.id}
                network={network}
                onDelete={() => void sending(`${network.name} stays.`, "DELETE", `/networks/${network.id}`)}
              />
            ))}
          </tbody>
        </table>
      )}
      {seesCluster() && <Forwards networks={value?.networks ?? []} />}
      {seesCluster() && <Firewalls />}
    </>
  );
}

function Row({ network, onDelete }: { network: Network__Output; onDelete: () => void }): JSX.Element {
  const outgoing = network.nodes.filter(({ mode }) => mode === "outgoing").map(({ node }) => node);
  const troubled = network.nodes.filter(({ problem }) => problem !== "");
  return (
    <tr>
      <td class="clip">{network.name}</td>
      <td>
        {network.subnet}
        <div class="soft">{kindOf(network)}</div>
      </td>
      <td class="n">
        {network.leased} of {network.size}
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
      <td class="n">{network.leased === 0 && <Deleting role="admin" what={`network ${network.name}`} onDelete={onDelete} />}</td>
    </tr>
  );
}

function kindOf({ hostBridge, vlan, fixed, first, last }: Network__Output): string {
  const addresses = fixed.length === 0 ? `${first} to ${last}` : names(fixed.map(({ ip }) => ip));
  return hostBridge === "" ? addresses : `${addresses}, on ${vlan === 0 ? "the LAN" : `VLAN ${vlan}`} of ${hostBridge}`;
}

function Forwards({ networks }: { networks: readonly Network__Output[] }): JSX.Element {
  const { value, refusal } = useReading<ListForwardsResponse__Output>("/forwards", ["network", "vm"]).value;
  const { sending, refused } = useSending();
  const routed = networks.filter(({ hostBridge }) => hostBridge === "").map(({ name }) => name);
  return (
    <section class="stack">
      <div>
        <h2>Forwards</h2>
        <p class="soft">A port of every node leads to a port of a VM, wherever the VM runs.</p>
      </div>
      <Refused what="The forwards could not be read." refusal={refusal} />
      {refused}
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
                    onDelete={() => void sending("The forward stays.", "DELETE", `/networks/${network}/forwards/${protocol}/${port}`)}
                  />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {may("admin", null) && routed.length > 0 && <AddForward networks={routed} />}
    </section>
  );
}

function AddForward({ networks }: { networks: readonly string[] }): JSX.Element {
  const network = useSignal(networks.includes("default") ? "default" : (networks[0] ?? ""));
  const from = useSignal("");
  const to = useSignal("");
  const { sending, refused } = useSending();
  const [, port, protocol = "tcp"] = /^(\d{1,5})(?:\/(tcp|udp))?$/.exec(from.value.trim()) ?? [];
  const [, vm, vmPort] = /^(.+):(\d{1,5})$/.exec(to.value.trim()) ?? [];
  const submit = async (): Promise<void> => {
    const forward = { protocol, port: Number(port), vm, vmPort: Number(vmPort) };
    if (await sending("The port was not forwarded.", "POST", `/networks/${network.value}/forwards`, forward)) from.value = to.value = "";
  };
  return (
    <>
      <div class="even gapped">
        <TextField id="port" label="Port of the nodes" placeholder="2222, or 5353/udp" value={from} />
        <TextField id="to" label="VM and its port" placeholder="web1:22" value={to} />
        <Field id="network" label="Network">
          <select id="network" value={network.value} onChange={(event) => (network.value = event.currentTarget.value)}>
            {networks.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </Field>
      </div>
      {refused}
      <div class="acts">
        <Action
          role="admin"
          blocked={port === undefined || vm === undefined ? "it needs a port, and a VM with its port" : null}
          onClick={() => void submit()}
        >
          Forward
        </Action>
      </div>
    </>
  );
}

function Firewalls(): JSX.Element {
  const { value, refusal } = useReading<ListFirewallsResponse__Output>("/firewalls", ["firewall", "network"]).value;
  const { sending, refused } = useSending();
  return (
    <section class="stack">
      <div>
        <h2>Firewalls</h2>
        <p class="soft">They say who may begin a connection to some VMs. A VM that none is for is open to all.</p>
      </div>
      <Refused what="The firewalls could not be read." refusal={refusal} />
      {refused}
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
                  <Deleting
                    what={`firewall ${firewall.name}`}
                    onDelete={() => void sending(`${firewall.name} stays.`, "DELETE", `/firewalls/${encodeURIComponent(firewall.name)}`)}
                  />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {may("operator", null) && <SetFirewall />}
    </section>
  );
}

function isFor({ vms, labels }: Firewall__Output): string {
  return [...vms, ...Object.entries(labels).map(([key, value]) => `${key}=${value}`)].join(", ") || "–";
}

/** `a, b=c` gives words and labels. */
function wordsOf(text: string): string[] {
  return text.split(/[\s,]+/).filter((word) => word !== "");
}

function SetFirewall(): JSX.Element {
  const name = useSignal("");
  const forWhom = useSignal("");
  const allow = useSignal("");
  const { sending, refused } = useSending();
  const submit = async (): Promise<void> => {
    const words = wordsOf(forWhom.value);
    const labels = Object.fromEntries(words.filter((word) => word.includes("=")).map((word) => word.split("=", 2) as [string, string]));
    const firewall = { name: name.value.trim(), vms: words.filter((word) => !word.includes("=")), labels, allow: wordsOf(allow.value) };
    if (await sending(`${firewall.name} was not set.`, "PUT", "/firewalls", { firewall })) name.value = forWhom.value = allow.value = "";
  };
  return (
    <>
      <div class="even gapped">
        <TextField id="name" label="Name" placeholder="web" value={name} />
        <TextField id="for" label="For VMs with these names or labels" placeholder="app=web" value={forWhom} />
        <TextField id="allow" label="Lets in" placeholder="tcp/80, tcp/22@10.0.0.0/8" value={allow} />
      </div>
      {refused}
      <div class="acts">
        <Action
          blocked={name.value.trim() === "" || forWhom.value.trim() === "" ? "it needs a name and VMs" : null}
          onClick={() => void submit()}
        >
          Set {name.value.trim() || "it"}
        </Action>
      </div>
    </>
  );
}
