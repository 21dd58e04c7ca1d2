/** A file picker and drop zone. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { formatBytes } from "../../../base/units.ts";

interface FileFieldProps {
  id?: string;
  /** Completes "Drop … here": `an image file`. */
  what: string;
  files: readonly File[];
  /** It gets only one, unless `multiple` is set. */
  onFiles: (files: [File, ...File[]]) => void;
  multiple?: true;
}

export function FileField({ id = "file", what, files, onFiles, multiple }: FileFieldProps): JSX.Element {
  const isOver = useSignal(false);
  const take = (list: FileList | null): void => {
    const [first, ...others] = list ?? [];
    if (first !== undefined) onFiles(multiple ? [first, ...others] : [first]);
  };
  const describe = ({ name, size }: File): string => `${name} (${size === 0 && multiple ? "empty, left out" : formatBytes(size)})`;
  return (
    <div
      class={isOver.value ? "drop over" : "drop"}
      onDragOver={(event) => {
        event.preventDefault();
        isOver.value = true;
      }}
      onDragLeave={() => (isOver.value = false)}
      onDrop={(event) => {
        event.preventDefault();
        isOver.value = false;
        const input = event.currentTarget.querySelector<HTMLInputElement>("input:enabled");
        if (input === null) return;
        // Makes the native input show the dropped file's name.
        input.files = event.dataTransfer?.files ?? null;
        take(input.files);
      }}
    >
      <label for={id}>
        {files.length === 0 ? `Drop ${what} here, or choose ${multiple ? "them" : "one"}` : files.map(describe).join(", ")}
      </label>
      <input
        id={id}
        type="file"
        multiple={multiple}
        ref={(input) => {
          // A file input cannot be controlled, only cleared.
          if (input !== null && files.length === 0) input.value = "";
        }}
        onChange={(event) => take(event.currentTarget.files)}
      />
    </div>
  );
}
