/** The forms that create, change and delete services. */
import { throwIfInvalid } from "../../base/errors.ts";
import { readYaml } from "../../base/text/yaml.ts";
import type {
  ApplyServiceResponse__Output,
  GetServiceResponse__Output,
  Service__Output,
  ServiceDefinition,
  ServiceRole__Output,
} from "../../gen/roost/v1/service.ts";
import type { ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListTemplatesResponse__Output } from "../../gen/roost/v1/snapshot.ts";
import { parseField } from "../../model/resource-fields.ts";
import { readServiceFile, writeServiceFile } from "../../model/service/service-file.ts";
import { read } from "../client/api.ts";
import { toYaml } from "../format/definition.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import { withGib } from "../view-models/vm-hardware.ts";
import { choices, form, type Form, post } from "./form.ts";

type Texts = Record<string, string>;

const EXAMPLE = `name: shop
roles:
  web:
    vm:
      cpus: 1
      memory: 1GiB
      disks:
        - image: debian-13
    min: 2
    max: 6
    ready: { port: 80 }
    autoscale: { cpu-percent: 60 }
    load-balancer: { port: 80 }
`;

function parseServiceFile(text: string): ServiceDefinition {
  const { input, violations } = readServiceFile(readYaml("line", text, ""));
  throwIfInvalid(violations);
  return input;
}

/** @param ifRevision 0 for a new service */
function applyForm(text: string, ifRevision: number, parts: Pick<Form, "title" | "about" | "verb" | "edits" | "isFinal">): Form {
  return form({
    ...parts,
    // Errors are listed below the form, where they keep the name of their field.
    fields: { file: { label: "Service file", value: text, lines: 16, isWide: true, isNeeded: true } },
    call: ({ file }) => post("/services", { definition: parseServiceFile(file), ifRevision }),
    command: ({ file }) => withInput("roost service apply --file -", `${file}\n`),
    warnings: ({ losses, warnings }: ApplyServiceResponse__Output) => [...losses, ...warnings],
    redirectTo: ({ file }) => `/services/${encodeURIComponent(parseServiceFile(file).name ?? "")}`,
  });
}

/** Asks for one role, which is the common case, or for a whole service file. */
export async function createService(): Promise<Form> {
  const about = "If any member fails to start, the whole deployment is rolled back.";
  const fromFile = applyForm(EXAMPLE, 0, { title: "Create service", about, verb: "Create service" });
  const { images } = await read<ListImagesResponse__Output>("/images");
  const { templates } = await read<ListTemplatesResponse__Output>("/templates");
  // The API accepts a tenant's template only if its owner is named.
  const names = templates.map(({ name, vdc }) => (vdc === "default" ? name : `${vdc}/${name}`));
  const sources = [...names.map((name) => `template ${name}`), ...images.map(({ name }) => `image ${name}`)];
  const isShown = ({ type }: Texts): boolean => type === "simple";
  const isFromImage = (texts: Texts): boolean => isShown(texts) && texts["source"]?.startsWith("image") === true;
  return {
    ...fromFile,
    fields: {
      type: { label: "Type", options: { simple: "Identical VMs", file: "Several roles, described in YAML" }, isWide: true },
      name: { label: "Name", isNeeded: true, isShown },
      source: { label: "Template or image", options: choices(sources), isNeeded: true, faults: /template|disks/, isShown },
      cpus: { label: "CPUs", value: "1", isNeeded: true, isShown: isFromImage },
      memory: { label: "Memory (GiB)", value: "1", isNeeded: true, isShown: isFromImage },
      count: { label: "Number of VMs", value: "2", isNeeded: true, faults: /\b(count|min)$/, isShown },
      max: { label: "Scale up to (optional)", help: "Adds VMs above 60% CPU usage, and later deletes VMs with their disks", isShown },
      port: { label: "Port (optional)", help: "Adds a load balancer and a readiness check", placeholder: "80", isShown },
      file: { ...fromFile.fields["file"]!, isShown: (texts) => !isShown(texts) },
    },
    resolve: (texts) => (isShown(texts) ? { ...texts, file: toServiceFile(texts) } : texts),
  };
}

function toServiceFile({ name, source = "", cpus, memory = "", count, max, port }: Texts): string {
  const [kind, origin] = source.split(" ");
  // Anything else stays a text, which the file's validation rejects at its field.
  const toNumber = (text = ""): number | string => (/^\d+$/.test(text) ? Number(text) : text);
  const app = {
    ...(kind === "template" ? { template: origin } : { vm: { cpus: toNumber(cpus), memory: withGib(memory), disks: [{ image: origin }] } }),
    ...(max === "" ? { count: toNumber(count) } : { min: toNumber(count), max: toNumber(max), autoscale: { "cpu-percent": 60 } }),
    ...(port !== "" && { ready: { port: toNumber(port) }, "load-balancer": { port: toNumber(port) } }),
  };
  return toYaml({ name, roles: { app } }).trimEnd();
}

export async function editService({ id, name }: Service__Output): Promise<Form> {
  const { definition, service } = await read<GetServiceResponse__Output>(`/services/${id}`);
  const about = "Members whose definition changes are replaced one at a time. The update stops at the first that does not become ready.";
  const parts = { title: `Edit ${name}`, about, verb: "Save changes", edits: true, isFinal: true } as const;
  return applyForm(toYaml(writeServiceFile(definition ?? {})), service!.revision, parts);
}

export function scaleService({ id, name }: Service__Output, role: ServiceRole__Output): Form {
  const range = role.min < role.max ? `From ${role.min} to ${role.max}.` : "";
  return form({
    title: `Scale ${role.name}`,
    about: "Members that are removed first leave the load balancer, and get time to finish their work.",
    verb: "Scale role",
    edits: true,
    isFinal: true,
    fields: { count: { label: "Members", value: String(role.wanted), isNeeded: true, help: range, faults: /count/ } },
    call: ({ count }) => post(`/services/${id}/scale`, { counts: { [role.name]: parseField({ type: "integer" }, [count], "count") } }),
    command: ({ count }) => formatCommand(["service", "scale", name, `${role.name}=${count}`]),
  });
}
