/** Forms about pools, volumes and images. */
import type { Image__Output } from "../../gen/roost/v1/image.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { Volume__Output } from "../../gen/roost/v1/volume.ts";
import { read } from "../client/api.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { nodes } from "../client/store.ts";
import { formatSize } from "../format/text.ts";
import { choices, deleteForm, form, type Form } from "./form.ts";

export function takeOverPool(name: string, node: string): Form {
  return form({
    title: `Let ${node} take over ${name}`,
    about:
      "The node uses the pool's folder as it finds it, and deletes nothing. This is for a new disk. If only a mount is missing, mount it instead.",
    verb: "Take it over",
    isFinal: true,
    fields: {},
    call: () => ({ method: "POST", path: `/pools/${name}/take-over`, body: { node } }),
    command: () => formatCommand(["pool", "take-over", name], { node }),
  });
}

export async function importVolume(): Promise<Form> {
  const { pools } = await read<ListPoolsResponse__Output>("/pools");
  return form({
    title: "Import a volume",
    about: "A disk image is copied into a pool. A VM's definition can then name it as a source.",
    verb: "Import it",
    fields: {
      pool: { label: "Into pool", options: choices(pools.map(({ name }) => name)) },
      name: { label: "As file", placeholder: "data.qcow2", isNeeded: true },
      path: { label: "From", placeholder: "https://…, or a path on the node", isNeeded: true, isWide: true, faults: /path|source/ },
      node: { label: "By node", options: choices(nodes.value.filter(({ witness }) => !witness).map(({ name }) => name)) },
      checksum: { label: "Its sha256 or sha512" },
    },
    call: ({ pool, name, ...rest }) => ({ method: "POST", path: "/volumes/import", body: { name: `${pool}/${name}`, ...rest } }),
    command: ({ pool, name, path, node, checksum }) =>
      formatCommand(["volume", "import", `${pool}/${name}`, path], { node, checksum: checksum || false }),
  });
}

export function deleteVolume({ id, name, node, sizeBytes }: Volume__Output): Form {
  const about = `Its data${sizeBytes === 0 ? "" : `, up to ${formatSize(sizeBytes)},`} are deleted for good. It may be their only copy.`;
  // Several nodes may have one of this name.
  return deleteForm(name, about, `/volumes/${encodeURIComponent(id)}`, ["volume", "delete", node === "" ? name : id]);
}

export function deleteImage({ name }: Image__Output): Form {
  return deleteForm(`image ${name}`, "All its copies are deleted for good.", `/images/${encodeURIComponent(name)}`, [
    "image",
    "delete",
    name,
  ]);
}
