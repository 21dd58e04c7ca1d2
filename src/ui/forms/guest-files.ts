/** Forms that copy a file to or from a guest. */
import { signal } from "@preact/signals";
import { invalid } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { COPY_LIMITS } from "../../model/vm/guest-commands.ts";
import { copyFromGuest, copyToGuest } from "../client/guest-files.ts";
import type { Vm } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { form, type Form } from "./form.ts";

const LIMIT = formatBytes(COPY_LIMITS.fileBytes);

export function uploadGuestFile(vm: Vm): Form {
  const files = signal<readonly File[]>([]);
  return form({
    title: `Copy a file to ${vm.name}`,
    about:
      "Requires the QEMU guest agent. An existing file is replaced once the copy is complete. A new one is readable by all users of the guest.",
    verb: "Copy file",
    fields: {
      file: { label: "File", files, isNeeded: true, help: `Up to ${LIMIT}` },
      path: { label: "Path in the guest", placeholder: "/tmp/", help: "A file or a directory", isNeeded: true, isWide: true },
    },
    submit({ path }, close) {
      const file = files.value[0]!;
      if (file.size > COPY_LIMITS.fileBytes) throw invalid("file", `the file is larger than ${LIMIT}`);
      return copyToGuest(vm, file, path, close);
    },
    done: ({ file, path }) => `Copied ${file} to ${path} in ${vm.name}.`,
    command: ({ file, path }) => formatCommand(["vm", "cp", `./${file}`, `${vm.name}:${path}`]),
    plan: null,
  });
}

export function downloadGuestFile(vm: Vm): Form {
  return form({
    title: `Copy a file from ${vm.name}`,
    about: `Requires the QEMU guest agent. The file can have up to ${LIMIT}, and is saved with your browser's downloads.`,
    verb: "Copy file",
    fields: { path: { label: "Path in the guest", placeholder: "/var/log/syslog", isNeeded: true, isWide: true } },
    submit: ({ path }, close) => copyFromGuest(vm, path, close),
    done: ({ path }) => `Copied ${path} from ${vm.name}.`,
    command: ({ path }) => formatCommand(["vm", "cp", `${vm.name}:${path}`, "."]),
    plan: null,
  });
}
