/** roost_image, roost_volume and roost_template. */
import { notFound, type Violation } from "../../base/errors.ts";
import { readObject, writeObject } from "../../base/text/input-shape.ts";
import { getObject } from "../../cli/client/objects.ts";
import type { Session } from "../../cli/client/session.ts";
import type { Volume__Output } from "../../gen/roost/v1/volume.ts";
import type { Values } from "../../model/resource-fields.ts";
import { messageFields } from "../../model/vm/definition-format.ts";
import { requireValid, type ResourceType, UID, waitForTasks } from "./resource-type.ts";
import { amend, type Attributes, declare, deriveInputs, deriveOutputs } from "./schema.ts";
import { fromDocument, getChild, toDocument } from "./values.ts";

interface Shape {
  attributes: Attributes;
  parse: (config: Values) => Values;
  toValues: (message: object | null) => Values;
}

/** The inputs are the fields of the request that creates it. The other fields of its message are outputs. */
function deriveShape(message: string, request: string, { mutable = [] as string[], hasId = false } = {}): Shape {
  const { requestId: _, ...fields } = messageFields(request);
  const inputs = deriveInputs(request, (field) => field in fields);
  const fixed = Object.keys(inputs).filter((name) => !mutable.includes(name));
  // A volume or image may move with its VMs, which can change its format and policy. The cluster does not return an origin as it was written.
  const initial = fixed.filter((name) => ["pool", "node", "vm", "source", "checksum", "format", "policy"].includes(name));
  const marked = amend(amend(inputs, fixed, { immutable: "always" }), initial, { immutable: "initial" });
  const attributes = {
    ...deriveOutputs(message),
    ...declare("id", "string", "output", hasId ? "The id." : "The same as the name."),
    ...(!hasId && UID),
    ...amend(marked, ["name"], { role: "required" }),
  };
  return {
    attributes,
    parse(config) {
      const violations: Violation[] = [];
      return requireValid({ input: readObject(toDocument(attributes, config), fields, "", violations) ?? {}, violations });
    },
    toValues: (found) =>
      fromDocument(attributes, {
        ...found,
        ...writeObject(found ?? {}, fields),
        id: getChild(found, hasId ? "id" : "name"),
        uid: getChild(found, "id"),
      }),
  };
}

export function defineImage(): ResourceType {
  const { toValues, ...shape } = deriveShape("Image", "ImportImageRequest");
  return {
    ...shape,
    name: "image",
    description: "An image from which VMs are created.",
    read: async (session, name) => toValues(await getObject(session, "image", name)),
    async create(session, config) {
      const { image, taskId } = await session.call("ImageService", "ImportImage", {
        ...shape.parse(config),
        requestId: session.io.newId(),
      });
      return { remote: toValues(image), finish: () => waitForTasks(session, String(config["name"]), [taskId]) };
    },
    warnDelete: async (_session, image) => [`image ${image} will be deleted permanently, because images have no trash`],
    async delete(session, image, prior) {
      const { taskIds } = await session.call("ImageService", "DeleteImage", { image, requestId: session.io.newId() });
      await waitForTasks(session, String(prior["name"]), taskIds);
    },
  };
}

export function defineTemplate(): ResourceType {
  const { toValues, ...shape } = deriveShape("Template", "CreateTemplateRequest");
  return {
    ...shape,
    name: "template",
    description: "A copy of a stopped VM, from which new VMs are created.",
    read: async ({ call, consistency }, template) =>
      toValues((await call("TemplateService", "GetTemplate", { template, consistency })).template),
    async create(session, config) {
      const request = { ...shape.parse(config), requestId: session.io.newId() };
      const { template, taskId, warnings } = await session.call("TemplateService", "CreateTemplate", request);
      return { remote: toValues(template), warnings, finish: () => waitForTasks(session, String(config["name"]), [taskId]) };
    },
    warnDelete: async (_session, template) => [
      `template ${template} will be deleted permanently, because templates have no trash. A replacement is a copy of its VM as that is now, and fails unless the VM exists and is stopped`,
    ],
    async delete(session, template, prior) {
      const { taskIds } = await session.call("TemplateService", "DeleteTemplate", { template, requestId: session.io.newId() });
      await waitForTasks(session, String(prior["name"]), taskIds);
    },
  };
}

export function defineVolume(): ResourceType {
  const { toValues, ...shape } = deriveShape("Volume", "CreateVolumeRequest", { mutable: ["name", "size"], hasId: true });
  return {
    ...shape,
    attributes: amend(shape.attributes, ["size"], { keepsDrift: true }),
    name: "volume",
    description: "A disk that outlives the VMs to which it is attached.",
    read: async (session, id) => toValues(await getVolume(session, id)),
    async create(session, config) {
      const request = { ...shape.parse(config), requestId: session.io.newId() };
      const { volume, taskId } = await session.call("VolumeService", "CreateVolume", request);
      return { remote: toValues(volume), finish: () => waitForTasks(session, String(config["name"]), [taskId]) };
    },
    async update(session, { id, config, applied }) {
      const { call, io } = session;
      const current = await getVolume(session, id);
      const { name = current.name, sizeBytes = current.sizeBytes } = shape.parse(config) as Partial<Volume__Output>;
      // A volume cannot shrink, so one that has been grown by other means stays as it is.
      const isResized = sizeBytes > current.sizeBytes || (sizeBytes < current.sizeBytes && config["size"] !== applied?.config["size"]);
      if (name !== current.name) await call("VolumeService", "SetVolume", { volume: id, name, requestId: io.newId() });
      const resized = isResized ? await call("VolumeService", "ResizeVolume", { volume: id, sizeBytes, requestId: io.newId() }) : null;
      return {
        remote: toValues({ ...current, name, ...(isResized && { sizeBytes }) }),
        finish: () => waitForTasks(session, name, [resized?.taskId ?? ""]),
      };
    },
    async delete(session, volume) {
      const { taskId } = await session.call("VolumeService", "DeleteVolume", { volume, requestId: session.io.newId() });
      await waitForTasks(session, volume, [taskId]);
    },
  };
}

export async function getVolume({ call, consistency }: Session, id: string): Promise<Volume__Output> {
  const { volume } = await call("VolumeService", "GetVolume", { volume: id, consistency });
  if (volume === null || volume.state === "trash" || volume.state === "deleting") throw notFound("volume", id);
  return volume;
}
