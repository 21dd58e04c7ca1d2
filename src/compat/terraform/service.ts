/** roost_service. Its inputs are the keys of a service file, with the roles as a list. */
import { invalid, notFound, precondition } from "../../base/errors.ts";
import type { Session } from "../../cli/client/session.ts";
import type { GetServiceResponse__Output, ServiceDefinition } from "../../gen/roost/v1/service.ts";
import { parseImageName } from "../../model/image/catalog.ts";
import type { Values } from "../../model/resource-fields.ts";
import { LOAD_BALANCER } from "../../model/resources/load-balancer.ts";
import { POLICY } from "../../model/resources/policy.ts";
import { OWN_FIELDS, readServiceFile, writeServiceFile } from "../../model/service/service-file.ts";
import { deriveKindInputs } from "./kinds.ts";
import { requireValid, type ResourceType, waitForTasks, type Written } from "./resource-type.ts";
import { amend, type Attributes, declare, deriveInputs, deriveOutputs } from "./schema.ts";
import { fromDocument, getChild, toDocument } from "./values.ts";
import { listObjects } from "./vm-update.ts";
import { ignore } from "../../base/failures.ts";
import { describeCloudDeletion } from "./vm.ts";

const ATTRIBUTES = ((): Attributes => {
  const isSettable = (field: string): boolean => !OWN_FIELDS.has(field);
  /** The API has milliseconds, where the file has a duration such as `5m`. */
  const deriveTimed = (message: string, key: string): Attributes => ({
    ...deriveInputs(message, (field) => field !== `${key}Ms`),
    ...declare(key, "string", "optional", deriveInputs(message)[`${key}_ms`]!.description),
  });
  const vm = deriveInputs("VmDefinition", (field) => !["name", "vdc", "protected", "noNics"].includes(field));
  const types = {
    // A template can supply the size.
    vm: amend(vm, ["cpus", "memory"], { role: "optional" }),
    ready: deriveTimed("GuestCheck", "timeout"),
    drain: deriveTimed("GuestCheck", "timeout"),
    autoscale: deriveTimed("Autoscale", "window"),
    placement: deriveKindInputs(POLICY, isSettable),
    load_balancer: deriveKindInputs(LOAD_BALANCER, isSettable),
  };
  const role = Object.entries(types).reduce((all, [name, type]) => amend(all, [name], { type }), deriveInputs("RoleDefinition"));
  const all: Attributes = {
    ...deriveOutputs("Service", (field) => field === "id" || field === "state"),
    ...amend(deriveInputs("ServiceDefinition"), ["roles"], { type: role }),
    ...declare("endpoints", "string", "output", "The ADDRESS:PORT of each role's load balancer, by role."),
    ...declare("running", "bool", "optional", "Keep the service running or stopped. If unset, a new one is started and then left alone."),
    ...declare("allow_data_loss", "bool", "local", "Let an update replace or remove members whose disks may hold data."),
  };
  return amend(amend(all, ["endpoints"], { collection: "map" }), ["name", "vdc"], { immutable: "always" });
})();

export const SERVICE: ResourceType = {
  name: "service",
  description: "A group of VMs that is deployed, scaled and updated as one.",
  attributes: ATTRIBUTES,
  parse,
  async read({ call, consistency }, service) {
    const found = await call("ServiceService", "GetService", { service, consistency });
    if (found.service?.state === "deleting") throw notFound("service", service);
    return toValues(found);
  },
  // Revision 0 never takes over a service, which destroying would then delete.
  create: (session, config) => write(session, config, { ifRevision: 0 }),
  async update(session, { id, config: given, isDryRun }) {
    const { service } = await session.call("ServiceService", "GetService", { service: id, consistency: session.consistency });
    const config = { ...given, vdc: given["vdc"] ?? service?.vdc ?? null };
    if (!isDryRun) await write(session, config, { ifId: id }, true);
    return await write(session, config, { ifId: id });
  },
  async delete(session, service) {
    const { task } = await session.call("ServiceService", "DeleteService", { service, requestId: session.io.newId() });
    await waitForTasks(session, service, [task]);
  },
  async warnDelete({ call, consistency }, service) {
    const found = await call("ServiceService", "GetService", { service, consistency }).catch(ignore("not-found", null));
    const members = found?.service?.roles.flatMap((role) => role.members).filter(({ cloud }) => cloud !== "") ?? [];
    return members.map(({ vm, cloud }) => describeCloudDeletion(vm, cloud));
  },
};

function parse(config: Values): ServiceDefinition {
  // Each role alone, because `toDocument` drops a whole attribute for one unknown value.
  const roles = listObjects(config, "roles").map((role) => toDocument(ATTRIBUTES["roles"]!.type as Attributes, omitImageSources(role)));
  const names = roles.map(({ name }, i) => (name as string | undefined) ?? `unknown-${i}`);
  const twice = names.find((name, i) => names.indexOf(name) < i);
  if (twice !== undefined) throw invalid("roles", `there are two roles named ${twice}`);
  const file = toDocument(ATTRIBUTES, { ...config, roles: null, running: null });
  const byName = Object.fromEntries(roles.map(({ name: _, ...role }, i) => [names[i]!, role]));
  return requireValid(readServiceFile({ ...file, roles: byName }));
}

/** `ignore_changes` and a generated configuration take both from the state, but the API accepts only one. */
function omitImageSources(role: Values): Values {
  const isRedundant = ({ image, source }: Values): boolean => typeof image === "string" && image === parseImageName(String(source));
  const disks = listObjects(role["vm"], "disks");
  if (!disks.some(isRedundant)) return role;
  return { ...role, vm: { ...(role["vm"] as Values), disks: disks.map((disk) => (isRedundant(disk) ? { ...disk, source: null } : disk)) } };
}

function toValues({ service, definition }: Pick<GetServiceResponse__Output, "service" | "definition">): Values {
  const file = writeServiceFile(definition ?? {});
  const roles = (definition?.roles ?? []).map(({ name }) => {
    const role = getChild(file["roles"], name) as Values;
    // As in roost_vm, an imported service must match a configuration with the image or with its source.
    const disks = listObjects(role["vm"], "disks").map((disk) => ({ ...disk, image: parseImageName(String(disk["source"])) }));
    return { ...role, name, vm: { ...(role["vm"] as Values), disks } };
  });
  const endpoints = Object.fromEntries(service?.roles.flatMap(({ name, endpoint }) => (endpoint === "" ? [] : [[name, endpoint]])) ?? []);
  const running = service?.state !== "stopped" && service?.state !== "stopping";
  return fromDocument(ATTRIBUTES, { ...service, ...file, roles, endpoints, running });
}

/** @param dryRun only checks. A plan cannot, if the update depends on other changes. */
async function write(session: Session, config: Values, condition: { ifRevision: 0 } | { ifId: string }, dryRun = false): Promise<Written> {
  const { call, io } = session;
  const response = await call("ServiceService", "ApplyService", { definition: parse(config), ...condition, dryRun, requestId: io.newId() });
  const { task, warnings, losses } = response;
  if (losses.length > 0 && config["allow_data_loss"] !== true)
    throw precondition("data-loss", losses.join(" "), "if their data can go, set `allow_data_loss = true`");
  const remote = toValues(response);
  const service = String(remote["name"]);
  const running = config["running"] ?? remote["running"];
  async function finish(): Promise<void> {
    const method = running === remote["running"] ? null : running === true ? "StartService" : "StopService";
    const last = method === null ? task : (await call("ServiceService", method, { service, requestId: io.newId() })).task;
    await waitForTasks(session, service, [last]);
  }
  return { remote: { ...remote, running }, warnings: [...warnings, ...losses], finish };
}
