/** All volumes, and which VMs use them. */
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes, formatOptionalBytes } from "../../base/units.ts";
import { IMAGE_PREFIX } from "../../model/image/catalog.ts";
import type { ListVolumesResponse__Output, Volume__Output } from "../../gen/roost/v1/volume.ts";
import { type Shape, StatusBadge } from "../components/basics.tsx";
import { FormButton, type FormSelector } from "../components/form/button.tsx";
import { Menu } from "../components/menu.tsx";
import { Table } from "../components/table.tsx";
import { findOperatedVdc, hasRole, readAll, useLoader } from "../client/store.ts";
import { formatNames } from "../format/text.ts";

const BADGES: Readonly<Record<string, readonly [Shape, string]>> = {
  planned: ["off", "planned"],
  making: ["go", "creating"],
  trash: ["off", "in trash"],
  deleting: ["go", "deleting"],
};

function volumeBadge({ file, state, usedBy, attachment }: Volume__Output): readonly [Shape, string] {
  if (state === "ready" && attachment !== "" && attachment !== "attached") return ["go", attachment];
  return BADGES[state] ?? (file.startsWith(IMAGE_PREFIX) ? ["run", "image"] : usedBy.length > 0 ? ["run", "in use"] : ["off", "unused"]);
}

function renderUsers({ usedBy, vm }: Volume__Output): JSX.Element | string {
  const [only = ""] = usedBy;
  return usedBy.length === 1 ? <a href={`/vms/${encodeURIComponent(only)}`}>{only}</a> : formatNames(usedBy) || vm || "–";
}

function VolumeActions({ volume }: { volume: Volume__Output }): JSX.Element | null {
  const { name, vdc, state, attachment, usedBy, inPlace, file } = volume;
  const isWithVm = attachment !== "";
  if (inPlace || file.startsWith(IMAGE_PREFIX) || state === "deleting" || (state === "trash" && isWithVm) || !hasRole("operator", vdc))
    return null;
  const item = (text: string, blocked: string | null, form: FormSelector): JSX.Element => (
    <FormButton vdc={vdc} blocked={blocked} form={form}>
      {text}
    </FormButton>
  );
  const unlessReady = state === "ready" ? null : "the volume has not been created yet";
  const unlessUnused = usedBy.length === 0 ? unlessReady : `it is used by ${formatNames(usedBy)}`;
  return (
    <Menu label="Actions" subject={name}>
      {state === "trash" ? (
        <>
          {item("Restore", null, (forms) => forms.undeleteVolume(volume))}
          {item("Delete permanently", null, (forms) => forms.actionForm("volume", "DeleteVolume", volume, { now: true, ifInTrash: true }))}
        </>
      ) : (
        <>
          {isWithVm
            ? item("Detach", unlessReady, (forms) => forms.actionForm("volume", "DetachVolume", volume))
            : item("Attach", unlessUnused, (forms) => forms.actionForm("volume", "AttachVolume", volume))}
          {item("Resize", isWithVm ? null : unlessUnused, (forms) => forms.actionForm("volume", "ResizeVolume", volume))}
          {item("Clone", unlessReady, (forms) => forms.cloneVolume(volume))}
          {item("Rename", null, (forms) => forms.actionForm("volume", "SetVolume", volume))}
          <hr />
          {item("Accept file", unlessReady, (forms) => forms.actionForm("volume", "AcceptVolumeFile", volume))}
          {item("Delete", unlessUnused, (forms) => forms.actionForm("volume", "DeleteVolume", volume))}
        </>
      )}
    </Menu>
  );
}

export function Volumes(): JSX.Element {
  const { value, error } = useLoader("volumes", ["volume", "task", "vm.changed", "vm.disk", "vm.created", "vm.deleted"], () =>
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
          <p class="soft">Volumes store disk and image data. A volume that you create or detach outlives the VMs that use it.</p>
        </div>
        <div class="acts">
          <FormButton role="admin" form={(forms) => forms.importVolume()}>
            Import volume
          </FormButton>
          <FormButton kind="main" vdc={findOperatedVdc()} form={(forms) => forms.createVolume()}>
            Create volume
          </FormButton>
        </div>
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
          ["Pool", ({ pool, partlyThin }) => (partlyThin ? `${pool} (partly thin)` : pool), "lo"],
          ["Node", ({ node }) => node || "shared", "lo"],
          ["Size", ({ sizeBytes }) => (sizeBytes === 0 ? "–" : formatBytes(sizeBytes)), "n lo"],
          ["Used", ({ usedBytes }) => formatOptionalBytes(usedBytes, "–"), "n"],
        ]}
        actions={(volume) => <VolumeActions volume={volume} />}
      />
    </>
  );
}
