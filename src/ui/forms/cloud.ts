/** Forms for clouds, besides the standard ones. */
import type { Cloud__Output } from "../../gen/roost/v1/cloud.ts";
import { ABANDON_WARNING, TERMINATE_WARNING } from "../../model/cloud/format.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatNames } from "../format/text.ts";
import { form, type Form } from "./form.ts";

export function terminateStrays({ name, strays: instances }: Pick<Cloud__Output, "name" | "strays">): Form {
  return form({
    title: `Terminate ${formatNames(instances, 5)}`,
    about: `These instances belong to no VM. ${TERMINATE_WARNING}`,
    verb: "Terminate strays",
    isFinal: true,
    fields: {},
    call: () => ({ method: "POST", path: `/clouds/${name}/terminate-strays`, body: { instances } }),
    command: () => formatCommand(["cloud", "terminate-strays", name, ...instances]),
  });
}

export function abandonInstances(name: string, vms: string[]): Form {
  return form({
    title: `Abandon the instances of ${formatNames(vms, 5)}`,
    about: ABANDON_WARNING,
    verb: "Abandon instances",
    isFinal: true,
    fields: {},
    call: () => ({ method: "POST", path: `/clouds/${name}/abandon`, body: { vms } }),
    command: () => formatCommand(["cloud", "abandon", name, ...vms]),
  });
}
