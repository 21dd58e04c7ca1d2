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
import { parseField } from "../../model/resource-fields.ts";
import { readServiceFile, writeServiceFile } from "../../model/service/service-file.ts";
import { read } from "../client/api.ts";
import { toYaml } from "../format/definition.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import { form, type Form, post } from "./form.ts";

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

function applyForm(text: string, parts: Pick<Form, "title" | "about" | "verb" | "edits">): Form {
  return form({
    ...parts,
    // Errors are listed below the form, where they keep the name of their field.
    fields: { file: { label: "Service file", value: text, lines: 16, isWide: true, isNeeded: true } },
    call: ({ file }) => post("/services", { definition: parseServiceFile(file) }),
    command: ({ file }) => withInput("roost service apply --file -", `${file}\n`),
    warnings: ({ losses, warnings }: ApplyServiceResponse__Output) => [...losses, ...warnings],
    redirectTo: ({ file }) => `/services/${encodeURIComponent(parseServiceFile(file).name ?? "")}`,
  });
}

export function createService(): Form {
  const about = "Describe the service's roles in YAML. If any member fails to start, the whole deployment is rolled back.";
  return applyForm(EXAMPLE, { title: "Create service", about, verb: "Create service" });
}

export async function editService({ id, name }: Service__Output): Promise<Form> {
  const { definition } = await read<GetServiceResponse__Output>(`/services/${id}`);
  const about = "Members whose definition changes are replaced one at a time. The update stops at the first that does not become ready.";
  return applyForm(toYaml(writeServiceFile(definition ?? {})), { title: `Edit ${name}`, about, verb: "Save changes", edits: true });
}

export function scaleService({ id, name }: Service__Output, role: ServiceRole__Output): Form {
  const range = role.min < role.max ? `From ${role.min} to ${role.max}.` : "";
  return form({
    title: `Scale ${role.name}`,
    about: "Members that are removed first leave the load balancer, and get time to finish their work.",
    verb: "Scale role",
    edits: true,
    fields: { count: { label: "Members", value: String(role.wanted), isNeeded: true, help: range, faults: /count/ } },
    call: ({ count }) => post(`/services/${id}/scale`, { counts: { [role.name]: parseField({ type: "integer" }, [count], "count") } }),
    command: ({ count }) => formatCommand(["service", "scale", name, `${role.name}=${count}`]),
  });
}
