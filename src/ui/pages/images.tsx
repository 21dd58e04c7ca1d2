/** The image list and the import form. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import { CLOUD_TRAITS, type CloudDriverName } from "../../model/cloud/cloud.ts";
import { deriveImageName, EXPORT_FORMATS, KNOWN_IMAGES } from "../../model/image/catalog.ts";
import type { Image__Output, ImportImageResponse__Output, ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListCloudsResponse__Output, ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { send } from "../client/api.ts";
import { Action, EquivalentCommand, Prose, StatusBadge } from "../components/basics.tsx";
import { FileField } from "../components/form/file-field.tsx";
import { Field, TextField } from "../components/form/fields.tsx";
import { useSubmit } from "../components/form/use-submit.tsx";
import { DeleteButton, FormButton } from "../components/form/button.tsx";
import { Table } from "../components/table.tsx";
import { formatCurl, formatCommand } from "../format/shell-commands.ts";
import { hasRole, hasRoleAnywhere, useQuery } from "../client/store.ts";
import { formatNames } from "../format/text.ts";
import { Transfer } from "../client/transfers.ts";
import { upload } from "../client/upload.ts";
import { isInstaller } from "../view-models/new-vm.ts";

const STATES = { making: ["go", "importing"], ready: ["run", "ready"], deleting: ["go", "deleting"] } as const;

function renderState({ state }: Image__Output): JSX.Element {
  const [shape, word] = STATES[state as keyof typeof STATES] ?? (["off", state] as const);
  return <StatusBadge shape={shape}>{word}</StatusBadge>;
}

export function Images(): JSX.Element {
  const { value, error } = useQuery<ListImagesResponse__Output>("/images", ["volume", "task"]).value;
  const clouds = useQuery<ListCloudsResponse__Output>(hasRole("admin", null) ? "/clouds" : "", ["cloud"]).value.value?.clouds ?? [];
  const targets = clouds.flatMap(({ name, driver }) => (CLOUD_TRAITS[driver as CloudDriverName]?.images ? name : []));
  return (
    <>
      <h1>{value === null ? "Images" : value.images.length === 0 ? "No images yet." : `${formatCount(value.images.length, "image")}`}</h1>
      <Table
        rows={value?.images}
        error={error}
        rowKey={({ name }) => name}
        searchTerms={({ name, pool }) => [name, pool]}
        columns={[
          ["Name", ({ name }) => name],
          ["State", renderState],
          ["Location", ({ pool, nodes }) => (nodes.length === 0 ? pool : `${pool} on ${formatNames(nodes)}`), "lo"],
          ["Used by", ({ usedBy }) => formatNames(usedBy) || "–", "lo"],
          ["Size", ({ sizeBytes }) => (sizeBytes === 0 ? "–" : formatBytes(sizeBytes)), "n"],
        ]}
        actions={(image) => (
          <>
            {hasRoleAnywhere("operator") && image.state === "ready" && (
              <a class="btn" href={`/create?image=${encodeURIComponent(image.name)}`}>
                Create VM<span class="hear"> from {image.name}</span>
              </a>
            )}
            {targets.length > 0 && image.state === "ready" && image.vdc === "default" && (
              <FormButton role="admin" form={(forms) => forms.exportImage(image, targets)}>
                Export<span class="hear"> image {image.name}</span>
              </FormButton>
            )}
            <DeleteButton
              what={`image ${image.name}`}
              vdc={image.vdc === "default" ? null : image.vdc}
              form={(forms) => forms.actionForm("image", "DeleteImage", image)}
            />
          </>
        )}
      />
      {hasRole("admin", null) && <Import />}
      {hasRoleAnywhere("operator") && (
        <Download names={value?.images.flatMap(({ name, state }) => (state === "ready" ? name : [])) ?? []} />
      )}
    </>
  );
}

function Download({ names }: { names: string[] }): JSX.Element | null {
  const chosen = useSignal("");
  const format = useSignal<string>(EXPORT_FORMATS[0]);
  const name = names.includes(chosen.value) ? chosen.value : names[0];
  if (name === undefined) return null;
  const file = `${name}.${format.value}`;
  return (
    <section class="stack">
      <div>
        <h2>Download an image</h2>
        <p class="soft">The download starts when the image has been converted. If that takes more than a few minutes, use the command.</p>
      </div>
      <div class="even gapped">
        <Field id="download-image" label="Image">
          <select id="download-image" value={name} onChange={(event) => (chosen.value = event.currentTarget.value)}>
            {names.map((one) => (
              <option key={one}>{one}</option>
            ))}
          </select>
        </Field>
        <Field id="download-format" label="Format">
          <select id="download-format" value={format.value} onChange={(event) => (format.value = event.currentTarget.value)}>
            {EXPORT_FORMATS.map((one) => (
              <option key={one}>{one}</option>
            ))}
          </select>
        </Field>
      </div>
      <div class="acts">
        <a class="btn" href={`/v1/images/${encodeURIComponent(name)}/download?format=${format.value}`} download={file}>
          Download {file}
        </a>
      </div>
      <EquivalentCommand texts={[formatCommand(["image", "export", name], { format: format.value })]} />
    </section>
  );
}

/** An upload does not keep its file's name, so the suffix marks an installer that the node cannot recognize. */
function suggestName(file: string): string {
  const name = deriveImageName(file);
  return isInstaller({ name: "", source: file }) ? `${name.slice(0, 59).replace(/-$/, "")}-iso` : name;
}

/** Empty until the text is a catalog name, or a URL that names a file. */
function suggestSourceName(source: string): string {
  return KNOWN_IMAGES.has(source) ? source : deriveImageName(URL.parse(source)?.pathname.split("/").at(-1) ?? "");
}

function Import(): JSX.Element {
  const name = useSignal("");
  const source = useSignal("");
  const checksum = useSignal("");
  const file = useSignal<File | null>(null);
  const pools = useQuery<ListPoolsResponse__Output>("/pools", ["pool"]).value.value?.pools ?? [];
  const pool = useSignal("");
  /** How the last import is verified. */
  const verification = useSignal("");
  const body = { name: name.value.trim(), source: source.value.trim(), checksum: checksum.value.trim(), pool: pool.value };
  const { run, isBusy, refused, findFieldError, bindForm } = useSubmit();
  const importImage = async (): Promise<object> => {
    const chosen = file.value;
    if (chosen !== null) {
      const about = { image: body.name, checksum: body.checksum, pool: body.pool };
      const headers = await new Transfer(`Uploading ${chosen.name}`, chosen.size).run((transfer) => upload(chosen, about, transfer));
      return { task: headers.get("roost-task"), image: { name: body.name } };
    }
    const response = await send<ImportImageResponse__Output>("POST", "/images", body);
    verification.value = response.verification;
    return response;
  };
  const submit = async (): Promise<void> => {
    verification.value = "";
    if (!(await run({ failed: `Could not import ${body.name}.`, done: `The import of ${body.name} has started.` }, importImage))) return;
    name.value = source.value = checksum.value = "";
    file.value = null;
  };
  const suggest = (): string => (file.value === null ? suggestSourceName(source.value.trim()) : suggestName(file.value.name));
  const chooseSource = (chosen: File | null, text: string): void => {
    const isTyped = name.value !== "" && name.value !== suggest();
    file.value = chosen;
    source.value = text;
    if (!isTyped) name.value = suggest();
  };
  const isFilled = body.name !== "" && (file.value !== null || body.source !== "");
  const blocked = isBusy ? "the import is in progress" : isFilled ? null : "enter a name, then choose a file or enter a URL";
  return (
    <section class="stack">
      <div>
        <h2>Import an image</h2>
        <p class="soft">
          Upload a disk image (qcow2, raw, vmdk, vhdx, vhd or vdi, optionally compressed with xz, gzip or zstd) or an installer ISO, or
          import one from a URL. If the pool is local, the image is stored on two nodes.
        </p>
      </div>
      <form class="stack" {...bindForm(blocked, submit)}>
        <fieldset class="stack" disabled={isBusy}>
          <FileField what="an image file" files={file.value === null ? [] : [file.value]} onFiles={([one]) => chooseSource(one, "")} />
          <div class="even gapped">
            <TextField id="name" label="Name" placeholder="debian" value={name} error={findFieldError(/^(name|image)/)} />
            <Field id="source" label="URL or catalog name" error={findFieldError(/^(source|path)/)}>
              <input
                id="source"
                list="known-images"
                autocomplete="off"
                placeholder="debian-13, or https://…/debian.qcow2"
                value={source.value}
                onInput={(event) => chooseSource(null, event.currentTarget.value)}
              />
              <datalist id="known-images">
                {[...KNOWN_IMAGES.keys()].map((known) => (
                  <option key={known} value={known} />
                ))}
              </datalist>
            </Field>
            <TextField
              id="checksum"
              label="Checksum (optional)"
              placeholder="SHA-256 or SHA-512"
              value={checksum}
              error={findFieldError(/^checksum/)}
            />
            {pools.length > 1 && (
              <Field id="pool" label="Storage pool" error={findFieldError(/^pool/)}>
                <select id="pool" value={pool.value} onChange={(event) => (pool.value = event.currentTarget.value)}>
                  <option value="">Automatic</option>
                  {pools.map((one) => (
                    <option key={one.id}>{one.name}</option>
                  ))}
                </select>
              </Field>
            )}
          </div>
        </fieldset>
        {refused}
        <div class="acts">
          <Action kind="main" role="admin" blocked={blocked} onClick={() => void submit()}>
            Import {name.value.trim() || "image"}
          </Action>
          <input type="submit" hidden />
        </div>
        {verification.value !== "" && (
          <p class="soft">
            <Prose text={verification.value} />
          </p>
        )}
        <EquivalentCommand
          texts={[
            formatCommand(["image", "import", body.name, file.value === null ? body.source : `./${file.value.name}`], {
              checksum: body.checksum || false,
              pool: body.pool || false,
            }),
            ...(file.value === null ? [formatCurl("POST", "/images", body)] : []),
          ]}
        />
      </form>
    </section>
  );
}
