/** Forms for pools, volumes and images. */
import type { Image__Output } from "../../gen/roost/v1/image.ts";
import type { Pool__Output } from "../../gen/roost/v1/pool.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { read } from "../client/api.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { choices, form, type Form, type FormField, listHostNames, matchField, post } from "./form.ts";

/** @param node empty for a shared pool that is available */
export function takeOverPool({ name, driver }: Pool__Output, node: string): Form {
  const fromPool: FormField = {
    label: "Source pool ID (optional)",
    help: "only if several pools have left volumes in the Ceph pool",
    isWide: true,
    faults: matchField("fromPool"),
    flags: ["from-pool"],
  };
  return {
    title: `Take over pool ${name}${node && ` on ${node}`}`,
    about:
      "The pool's storage is used as it is, without deleting anything. An empty disk is formatted. Use this after replacing a disk or reinstalling a host, for the volumes of a deleted pool or a lost cluster, or for a copy of a LUN, which gets a new identity. If the storage is only unmounted or disconnected, bring it back instead.",
    verb: "Take over pool",
    isFinal: true,
    fields: getPoolDriver({ kind: driver }).findsOtherPools ? { fromPool } : {},
    call: (values) => post(`/pools/${name}/take-over`, { node, ...values }),
    command: (values) => formatCommand(["pool", "take-over", name], { node: node || false, fromPool: values["fromPool"] || false }),
  };
}

export async function importVolume(): Promise<Form> {
  const { pools } = await read<ListPoolsResponse__Output>("/pools");
  return form({
    title: "Import a volume",
    about: "Copies a disk image into a pool. You can then attach it to a VM.",
    verb: "Import volume",
    fields: {
      pool: { label: "Storage pool", options: choices(pools.map(({ name }) => name)) },
      name: { label: "File name", placeholder: "data.qcow2", isNeeded: true },
      path: { label: "Source", placeholder: "A URL, or a path on the node", isNeeded: true, isWide: true, faults: /path|source/ },
      node: { label: "Node", options: choices(listHostNames()) },
      checksum: { label: "Checksum (optional)", placeholder: "SHA-256 or SHA-512" },
    },
    call: ({ pool, name, ...rest }) => post("/volumes/import", { name: `${pool}/${name}`, ...rest }),
    command: ({ pool, name, path, node, checksum }) =>
      formatCommand(["volume", "import", `${pool}/${name}`, path], { node, checksum: checksum || false }),
  });
}

export function exportImage({ name }: Image__Output, clouds: readonly string[]): Form {
  return form({
    title: `Export image ${name}`,
    about: "Uploads the image as a machine image, which the cloud's new instances then use. The cloud charges for storing it.",
    verb: "Export image",
    fields: { cloud: { label: "Cloud", options: choices(clouds) } },
    call: (body) => post(`/images/${encodeURIComponent(name)}/export`, body),
    command: ({ cloud }) => formatCommand(["image", "export", name], { cloud }),
  });
}
