/** Images, from which VMs are made. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { imageNameFrom } from "../../base/image-name.ts";
import { KNOWN_IMAGES } from "../../base/known-images.ts";
import { Speed } from "../../base/speed.ts";
import type { Image__Output, ImportImageResponse__Output, ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import type { GetTaskResponse__Output } from "../../gen/roost/v1/task.ts";
import { send } from "../api.ts";
import { Action, SameAsCommand, State } from "../parts/basics.tsx";
import { FileField, type Sent } from "../parts/file-field.tsx";
import { Field, TextField, useSending } from "../parts/forms.tsx";
import { Deleting } from "../parts/ask.tsx";
import { Table } from "../parts/table.tsx";
import { TaskLine } from "../parts/tasks.tsx";
import { curl, roost } from "../shell.ts";
import { may, mayAnywhere, TIME, useReading } from "../store.ts";
import { bytes, count, names } from "../text.ts";
import { upload } from "../upload.ts";

const STATES = { making: ["go", "arrives"], ready: ["run", "ready"], deleting: ["go", "is deleted"] } as const;

function stateOf({ state }: Image__Output): JSX.Element {
  const [shape, word] = STATES[state as keyof typeof STATES] ?? (["off", state] as const);
  return <State shape={shape}>{word}</State>;
}

export function Images(): JSX.Element {
  const { value, refusal } = useReading<ListImagesResponse__Output>("/images", ["volume", "task"]).value;
  return (
    <>
      <h1>
        {value === null ? "Images" : value.images.length === 0 ? "There is no image yet." : `${count(value.images.length, "image")}.`}
      </h1>
      <Table
        rows={value?.images}
        refusal={refusal}
        keyOf={({ name }) => name}
        textsOf={({ name, pool }) => [name, pool]}
        columns={[
          ["Name", ({ name }) => name],
          ["State", stateOf],
          ["Where", ({ pool, nodes }) => (nodes.length === 0 ? pool : `${pool} on ${names(nodes)}`), "lo"],
          ["Needed by", ({ usedBy }) => names(usedBy) || "–", "lo"],
          ["Size", ({ sizeBytes }) => (sizeBytes === 0 ? "–" : bytes(sizeBytes)), "n"],
        ]}
        actions={(image) => (
          <>
            {mayAnywhere("operator") && image.state === "ready" && (
              <a class="btn" href={`/create?image=${encodeURIComponent(image.name)}`}>
                Create a VM<span class="hear"> from {image.name}</span>
              </a>
            )}
            <Deleting
              what={`image ${image.name}`}
              vdc={image.vdc === "default" ? null : image.vdc}
              form={(forms) => forms.deleteImage(image)}
            />
          </>
        )}
      />
      {may("admin", null) && <Import />}
    </>
  );
}

function Import(): JSX.Element {
  const name = useSignal("");
  const source = useSignal("");
  const checksum = useSignal("");
  const file = useSignal<File | null>(null);
  const sent = useSignal<Sent | null>(null);
  const pools = useReading<ListPoolsResponse__Output>("/pools", ["pool"]).value.value?.pools ?? [];
  const pool = useSignal("");
  // An import that fails leaves no image. Only its task says why.
  const begun = useSignal({ taskId: "", verification: "" });
  const { taskId, verification: trust } = begun.value;
  const task = useReading<GetTaskResponse__Output>(taskId && `/tasks/${taskId}`, [TIME, "task", "job"]).value.value?.task;
  const body = { name: name.value.trim(), source: source.value.trim(), checksum: checksum.value.trim(), pool: pool.value };
  const { trying, refused } = useSending();
  const sendFile = async (image: string, one: File): Promise<string> => {
    const speed = new Speed();
    sent.value = { bytes: 0, speed: null };
    try {
      return await upload(one, { image, checksum: body.checksum, pool: body.pool }, (bytes) => {
        sent.value = { bytes, speed: speed.of({ done: bytes, total: one.size }, Date.now()) };
      });
    } finally {
      sent.value = null;
    }
  };
  const submit = async (): Promise<void> => {
    const isTaken = await trying(`${body.name} is not imported.`, async () => {
      begun.value =
        file.value === null
          ? await send<ImportImageResponse__Output>("POST", "/images", body)
          : { taskId: await sendFile(body.name, file.value), verification: "" };
    });
    if (!isTaken) return;
    name.value = source.value = checksum.value = "";
    file.value = null;
  };
  const hasSource = file.value !== null || source.value.trim() !== "";
  const blocked =
    sent.value !== null ? "it is being sent" : name.value.trim() === "" || !hasSource ? "it needs a name, and a file or an address" : null;
  return (
    <section class="stack">
      <div>
        <h2>Import one</h2>
        <p class="soft">A cloud image of any distribution, raw or qcow2. Two nodes keep a copy.</p>
      </div>
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          if (blocked === null) void submit();
        }}
      >
        <FileField
          what="an image file"
          file={file.value}
          sent={sent.value}
          onFile={(one) => {
            file.value = one;
            source.value = "";
            if (name.value === "") name.value = imageNameFrom(one.name);
          }}
        />
        <div class="even gapped">
          <TextField id="name" label="Name" placeholder="debian" value={name} />
          <Field id="source" label="Or its address, or a well-known name">
            <input
              id="source"
              list="known-images"
              autocomplete="off"
              placeholder="debian-13, or https://…/debian.qcow2"
              value={source.value}
              disabled={sent.value !== null}
              onInput={(event) => {
                source.value = event.currentTarget.value;
                file.value = null;
                if (name.value === "" && KNOWN_IMAGES.has(source.value)) name.value = source.value;
              }}
            />
            <datalist id="known-images">
              {[...KNOWN_IMAGES.keys()].map((known) => (
                <option key={known} value={known} />
              ))}
            </datalist>
          </Field>
          <TextField id="checksum" label="Its sha256 or sha512, if you know it" value={checksum} />
          {pools.length > 1 && (
            <Field id="pool" label="Into pool">
              <select id="pool" value={pool.value} onChange={(event) => (pool.value = event.currentTarget.value)}>
                <option value="">the usual one</option>
                {pools.map((one) => (
                  <option key={one.id}>{one.name}</option>
                ))}
              </select>
            </Field>
          )}
        </div>
        {refused}
        <div class="acts">
          <Action kind="main" role="admin" blocked={blocked} onClick={() => void submit()}>
            Import {name.value.trim() || "it"}
          </Action>
          <input type="submit" hidden />
        </div>
        {task && (
          <ul class="list">
            <TaskLine task={task} />
            {trust !== "" && <li class="soft">{trust}</li>}
          </ul>
        )}
        <SameAsCommand
          texts={[
            roost(["image", "import", body.name, file.value === null ? body.source : `./${file.value.name}`], {
              checksum: body.checksum || false,
              pool: body.pool || false,
            }),
            ...(file.value === null ? [curl("POST", "/images", body)] : []),
          ]}
        />
      </form>
    </section>
  );
}
