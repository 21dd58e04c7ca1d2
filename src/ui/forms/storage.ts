/** Forms for pools, volumes and images. */
import type { Image__Output } from "../../gen/roost/v1/image.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { read } from "../client/api.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { choices, finalForm, form, type Form, listHostNames, post } from "./form.ts";

export function takeOverPool(name: string, node: string): Form {
  const about =
    "The node starts using the pool's storage as it is, without deleting anything. An empty disk is formatted. Use this after replacing a disk, or for a copy of a LUN, which gets a new identity. If the storage is only unmounted or disconnected, bring it back instead.";
  const call = post(`/pools/${name}/take-over`, { node });
  const words = ["pool", "take-over", name];
  return { ...finalForm(`Take over pool ${name} on ${node}`, about, call, words, { node }), verb: "Take over pool" };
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
