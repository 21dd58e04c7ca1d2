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
import { hasRole, listOwnVdcs } from "../client/store.ts";
import { isInstaller } from "../view-models/new-vm.ts";
import { canUseImage } from "../../model/image/tenancy.ts";
import { parseKeyLines } from "../../base/crypto/authorized-keys.ts";
import { toYaml } from "../format/definition.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import { withGib } from "../view-models/vm-hardware.ts";
import { choices, form, type Form, type FormField, post } from "./form.ts";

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
  const listSources = await loadSources();
  const isShown = ({ type }: Texts): boolean => type === "simple";
  const isFromImage = (texts: Texts): boolean => isShown(texts) && texts["source"]?.startsWith("image") === true;
  const ownVdcs = listOwnVdcs("operator");
  const initialVdc = ownVdcs.length === 1 || ownVdcs[0] === "default" ? ownVdcs[0]! : "";
  const adaptSource = ({ vdc = "", source = "" }: Texts): Partial<FormField> => {
    const sources = [...listSources(vdc || "default"), ...(source === "" ? [] : [source])];
    return sources.length === 0
      ? { options: { "": "None available" }, help: "Import an image under Storage, or create a template from a VM" }
      : { options: { "": "Select one", ...choices(sources) } };
  };
  return {
    ...fromFile,
    fields: {
      type: {
        label: "Type",
        options: { simple: "Identical VMs", file: "Several roles, described in YAML" },
        isWide: true,
        fills: (texts) => (!isShown(texts) && texts["file"] === EXAMPLE && texts["name"] !== "" ? { file: toServiceFile(texts) } : {}),
      },
      name: { label: "Name", isNeeded: true, isShown },
      vdc: { label: "Virtual datacenter", picks: "vdcs", value: initialVdc, isNeeded: true, isShown },
      source: { label: "Template or image", adapt: adaptSource, isNeeded: true, faults: /template|image/, isShown },
      cpus: { label: "CPUs", value: "1", isNeeded: true, isShown: isFromImage },
      memory: { label: "Memory (GiB)", value: "1", isNeeded: true, isShown: isFromImage },
      disk: { label: "Disk (GiB)", placeholder: "The size of the image", faults: /disks/, isShown: isFromImage },
      network: { label: "Network", picks: "networks", placeholder: "Automatic", isImplied: true, faults: /nics/, isShown: isFromImage },
      count: { label: "Number of VMs", value: "2", isNeeded: true, faults: /\b(count|min)$/, isShown },
      max: { label: "Scale up to (optional)", help: "Adds VMs above 60% CPU usage, and later deletes VMs with their disks", isShown },
      port: { label: "Port (optional)", help: "Adds a load balancer and a readiness check", placeholder: "80", isShown },
      sshKeys: { label: "SSH public keys (one per line)", lines: 2, isWide: true, faults: /ssh.?keys/i, isShown: isFromImage },
      file: { ...fromFile.fields["file"]!, isShown: (texts) => !isShown(texts) },
    },
    resolve: (texts) => (isShown(texts) ? { ...texts, file: toServiceFile(texts) } : texts),
  };
}

/** Returns a function that lists what a vdc's members can be created from: `template NAME` and `image NAME`. */
async function loadSources(): Promise<(vdc: string) => string[]> {
  const { images } = await read<ListImagesResponse__Output>("/images");
  const { templates } = await read<ListTemplatesResponse__Output>("/templates");
  const ready = templates.filter(({ state, vdc }) => state === "ready" && (vdc === "default" || hasRole("operator", vdc)));
  // The API accepts a tenant's template only if its owner is named.
  const names = ready.map(({ name, vdc }) => `template ${vdc === "default" ? name : `${vdc}/${name}`}`);
  const disks = images.filter((image) => image.state === "ready" && !isInstaller(image));
  return (vdc) => [...names, ...disks.filter((image) => canUseImage(image, vdc)).map(({ name }) => `image ${name}`)];
}

function toServiceFile({ name, vdc, source = "", count, max, port, ...texts }: Texts): string {
  const [kind, origin = ""] = source.split(" ");
  const app = {
    ...(kind === "template" ? { template: origin } : { vm: toMember(origin, texts) }),
    ...(max === "" ? { count: toNumber(count) } : { min: toNumber(count), max: toNumber(max), autoscale: { "cpu-percent": 60 } }),
    ...(port !== "" && { ready: { port: toNumber(port) }, "load-balancer": { port: toNumber(port) } }),
  };
  return toYaml({ name, ...(vdc !== "" && vdc !== "default" && { vdc }), roles: { app } }).trimEnd();
}

function toMember(image: string, { cpus, memory = "", disk = "", network = "", sshKeys = "" }: Texts): object {
  const keys = parseKeyLines(sshKeys);
  return {
    cpus: toNumber(cpus),
    memory: withGib(memory),
    disks: [{ image, ...(disk !== "" && { size: withGib(disk) }) }],
    ...(network !== "" && { nics: [{ network }] }),
    ...(keys.length > 0 && { context: { "ssh-keys": keys } }),
  };
}

/** Anything else stays a text, which the file's validation rejects at its field. */
function toNumber(text = ""): number | string {
  return /^\d+$/.test(text) ? Number(text) : text;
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
