/** Reads the cloud's instances. */
import { isIPv4 } from "node:net";
import { unavailable } from "../../base/errors.ts";
import type { Instance, InstanceState } from "../driver.ts";
import { type Account, readTag } from "./account.ts";
import type { Element } from "./client.ts";

const STATES = new Map<string, InstanceState>([
  ["pending", "pending"],
  ["running", "running"],
  ["stopping", "stopping"],
  ["stopped", "stopped"],
  ["shutting-down", "terminating"],
  ["terminated", "terminated"],
]);

export async function describeInstances(account: Account, filters: Record<string, string> = {}): Promise<Element[]> {
  const reservations = await account.find("DescribeInstances", "reservationSet", filters, { MaxResults: 500 });
  return reservations.flatMap((reservation) => reservation.list("instancesSet"));
}

/** Requests name instances by id alone, so this is also the check that one belongs to the cluster. */
export async function requireInstance(account: Account, id: string): Promise<Element> {
  const instance = (await describeInstances(account, { "instance-id": id })).find((one) => one.text("instanceId") === id);
  if (instance === undefined) throw unavailable("cloud-not-ready", `the cloud does not list instance ${id} as one of this cluster's`);
  return instance;
}

/** An unknown state proves nothing. */
export function readState(instance: Element, field = "instanceState"): InstanceState {
  return STATES.get(instance.text(field, "name")) ?? "pending";
}

export function toInstance(instance: Element): Instance {
  const readNumber = (key: string): number => Number(/^\d{1,15}$/.exec(readTag(instance, key))?.[0] ?? 0);
  const state = readState(instance);
  const ip = instance.text("ipAddress");
  const port = readNumber("roost:tunnel-port");
  return {
    id: instance.id("instanceId"),
    vmId: readTag(instance, "roost:vm"),
    generation: readNumber("roost:generation"),
    state,
    tunnelEndpoint: state === "running" && isIPv4(ip) && port > 0 && port < 2 ** 16 ? `${ip}:${port}` : null,
  };
}
