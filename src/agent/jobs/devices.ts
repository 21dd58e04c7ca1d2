/**
 * The drivers of the network devices. They write nothing themselves: the reconcilers derive every rule and member from the state, in which the
 * job's progress counts too (`isUnregistered`). A driver has that state applied and confirms that it is in force, so an undo is the same call.
 */
import { formatList } from "../../base/text/format-list.ts";
import { listDeviceResources } from "../../model/network/devices.ts";
import { type DeviceKind, mapDeviceJobs } from "../../model/task/device-jobs.ts";
import { type JobContext, requireVm } from "./handler.ts";

type DeviceDriver = (context: JobContext, device: DeviceKind) => Promise<void>;

const DRIVERS: Record<DeviceKind, DeviceDriver> = { firewall: confirmRules, nat: confirmRules, "load-balancer": confirmRules };

export const DEVICE_HANDLERS = mapDeviceJobs((device) => {
  const run = async (context: JobContext): Promise<object> => {
    await DRIVERS[device](context, device);
    return {};
  };
  return { run, undo: run };
});

async function confirmRules(context: JobContext, device: DeviceKind): Promise<void> {
  const { applyRules, signal, step, view } = context;
  const resources = listDeviceResources(view(), requireVm(context), device);
  const isEnforced = await applyRules(signal);
  if (isEnforced) step("rules loaded", formatList(resources));
  else step("no rules needed", "this node gives VMs outbound access only");
}
