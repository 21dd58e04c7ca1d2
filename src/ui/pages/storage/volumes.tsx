/** All volumes, and which VMs use them. */
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/plural.ts";
import { formatBytes } from "../../../base/units.ts";
import { IMAGE_PREFIX } from "../../../model/storage/image-catalog.ts";
import type { ListVolumesResponse__Output, Volume__Output } from "../../../gen/roost/v1/volume.ts";
import { type Shape, StatusBadge } from "../../components/basics.tsx";
import { FormButton, DeleteButton } from "../../components/form/button.tsx";
import { Table } from "../../components/table.tsx";
import { readAll, useLoader } from "../../client/store.ts";
import { formatNames } from "../../format/text.ts";

const BADGES: Readonly<Record<string, readonly [Shape, string]>> = {
  planned: ["off", "planned"],
  making: ["go", "creating"],
  trash: ["off", "in trash"],
  deleting: ["go", "deleting"],
};

function volumeBadge({ file, state, usedBy }: Volume__Output): readonly [Shape, string] {
  return BADGES[state] ?? (file.startsWith(IMAGE_PREFIX) ? ["run", "image"] : usedBy.length > 0 ? ["run", "in use"] : ["off", "unused"]);
}

function renderUsers({ usedBy, vm }: Volume__Output): JSX.Element | string {
  const [only = ""] = usedBy;
  return usedBy.length === 1 ? <a href={`/vms/${encodeURIComponent(only)}`}>{only}</a> : formatNames(usedBy) || vm || "–";
}

export function Volumes(): JSX.Element {
  const { value, error } = useLoader("volumes", ["volume", "task", "vm.changed", "vm.created", "vm.deleted"], () =>
    readAll("/volumes", (page: ListVolumesResponse__Output) => page.volumes),
  ).value;
  const rows = value?.rows;
  const size = formatBytes(rows?.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0) ?? 0);
  return (
    <>
      <div class="head">
        <div>
          <h1>
            {rows === undefined
              ? "Volumes"
              : rows.length === 0
                ? "No volumes yet."
                : `${formatCount(rows.length, "volume")}, ${size} in total.`}
          </h1>
          <p class="soft">Volumes store disk and image data. To add, resize or remove a disk, open the VM's Hardware tab.</p>
        </div>
        <FormButton role="admin" form={(forms) => forms.importVolume()}>
          Import volume
        </FormButton>
      </div>
      <Table
        rows={rows}
        error={error}
        rowKey={({ id }) => id}
        searchTerms={(volume) => [volume.name, volume.node, volume.vm, volume.vdc, volumeBadge(volume)[1], ...volume.usedBy]}
        columns={[
          ["Name", ({ name }) => <span title={name}>{name.replace(/(?<=-[0-9a-f]{8})(-[0-9a-f]{4}){3}-[0-9a-f]{12}/, "…")}</span>, "text"],
          ["VM", renderUsers],
          ["State", (volume) => <StatusBadge shape={volumeBadge(volume)[0]}>{volumeBadge(volume)[1]}</StatusBadge>, "lo"],
          ["Node", ({ node }) => node || "shared", "lo"],
          ["Size", ({ sizeBytes }) => (sizeBytes === 0 ? "–" : formatBytes(sizeBytes)), "n size"],
        ]}
        actions={(volume) =>
          volume.usedBy.length === 0 &&
          !volume.inPlace &&
          !volume.file.startsWith(IMAGE_PREFIX) && (
            <DeleteButton what={volume.name} vdc={volume.vdc} form={(forms) => forms.deleteVolume(volume)} />
          )
        }
      />
    </>
  );
}
