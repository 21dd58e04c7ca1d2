/** Attaching and detaching floating IPs. The other forms come from resource.ts. */
import type { FloatingIp__Output } from "../../gen/roost/v1/nat.ts";
import type { Vm } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { type Call, confirmForm, type Form, form } from "./form.ts";

function setVm({ id, revision }: FloatingIp__Output, vm: string | null): Call {
  return { method: "PATCH", path: `/floating-ips/${id}`, body: { vm, ifRevision: revision } };
}

export function attachFloatingIp(vm: Vm, free: readonly FloatingIp__Output[]): Form {
  const options = Object.fromEntries(free.map(({ name, ip }) => [name, `${name} (${ip})`]));
  return form({
    title: `Attach a floating IP to ${vm.name}`,
    about: "The VM becomes reachable at this address, unless a firewall prevents it. Its open outbound connections break.",
    verb: "Attach floating IP",
    fields: { floatingIp: { label: "Floating IP", options, isWide: true } },
    call: ({ floatingIp }) =>
      setVm(
        free.find(({ name }) => name === floatingIp)!,
        vm.name,
      ),
    command: ({ floatingIp }) => formatCommand(["ip", "attach", floatingIp, vm.name]),
  });
}

export function detachFloatingIp(floatingIp: FloatingIp__Output): Form {
  const { name, ip, vm } = floatingIp;
  const about = `Connections that use ${ip} break. The address stays reserved, so you can attach it again.`;
  return confirmForm(`Detach floating IP ${name} from ${vm}`, about, setVm(floatingIp, null), ["ip", "detach", name]);
}
