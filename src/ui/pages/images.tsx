/** Images, from which VMs are made. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { imageNameFrom } from "../../base/image-name.ts";
import { Speed } from "../../base/speed.ts";
import type { Image__Output, ListImagesResponse__Output } from "../../gen/roost/v1/image.ts";
import { send } from "../api.ts";
import { Action, Ghost, Refused, State } from "../parts/basics.tsx";
import { FileField, type Sent } from "../parts/file-field.tsx";
import { Deleting, Field, TextField, useSending } from "../parts/forms.tsx";
import { may, useReading } from "../store.ts";
import { count, memory, names } from "../text.ts";
import { upload } from "../upload.ts";

const STATES = { making: ["go", "arrives"], ready: ["run", "ready"], deleting: ["go", "is deleted"] } as const;

export function Images(): JSX.Element {
  const { value, refusal } = useReading<ListImagesResponse__Output>("/images", ["image", "volume", "task"]).value;
  const { sending, refused } = useSending();
  const remove = (image: Image__Output): void =>
    void sending(`${image.name} stays.`, "DELETE", `/images/${encodeURIComponent(image.name)}`);
  return (
    <>
      <h1>
        {value === null ? "Images" : value.images.length === 0 ? "There is no image yet." : `${count(value.images.length, "image")}.`}
      </h1>
      <Refused what="The images could not be read." refusal={refusal} />
      {value === null && refusal === null && <Ghost />}
      {refused}
      {value !== null && value.images.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Name</th>
              <th>State</th>
              <th class="n">Size</th>
              <th class="lo">Where</th>
              <th class="lo">Needed by</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {value.images.map((image) => {
              const [shape, word] = STATES[image.state as keyof typeof STATES] ?? (["off", image.state] as const);
              return (
                <tr key={image.name}>
                  <td class="clip">{image.name}</td>
                  <td>
                    <State shape={shape}>{word}</State>
                  </td>
                  <td class="n">{image.sizeBytes === 0 ? "–" : memory(image.sizeBytes / 2 ** 20)}</td>
                  <td class="lo">{image.nodes.length === 0 ? image.pool : names(image.nodes)}</td>
                  <td class="lo">{names(image.usedBy) || "–"}</td>
                  <td class="n">
                    <Deleting what={`image ${image.name}`} onDelete={() => remove(image)} />
                  </td>
                </tr>
              );
            })}
          </tbody>
        </table>
      )}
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
  const { trying, refused } = useSending();
  const sendFile = async (image: string, one: File): Promise<string> => {
    const speed = new Speed();
    sent.value = { bytes: 0, speed: null };
    try {
      return await upload(one, { image, checksum: checksum.value.trim(), pool: "" }, (bytes) => {
        sent.value = { bytes, speed: speed.of({ done: bytes, total: one.size }, Date.now()) };
      });
    } finally {
      sent.value = null;
    }
  };
  const submit = async (): Promise<void> => {
    const body = { name: name.value.trim(), source: source.value.trim(), checksum: checksum.value.trim() };
    const isTaken = await trying(`${body.name} is not imported.`, async () => {
      await (file.value === null ? send("POST", "/images", body) : sendFile(body.name, file.value));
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
          <Field id="source" label="Or its address">
            <input
              id="source"
              autocomplete="off"
              placeholder="https://…/debian.qcow2"
              value={source.value}
              disabled={sent.value !== null}
              onInput={(event) => {
                source.value = event.currentTarget.value;
                file.value = null;
              }}
            />
          </Field>
          <TextField id="checksum" label="Its sha256 or sha512, if you know it" value={checksum} />
        </div>
        {refused}
        <div class="acts">
          <Action kind="main" role="admin" blocked={blocked} onClick={() => void submit()}>
            Import {name.value.trim() || "it"}
          </Action>
        </div>
      </form>
    </section>
  );
}
