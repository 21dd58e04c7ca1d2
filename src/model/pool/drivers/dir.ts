import { isCanonicalPath } from "../../../base/text/sanitize.ts";
import type { PoolDriver } from "../driver.ts";

export const DIR_DRIVER: PoolDriver = {
  label: "Directory or NFS export",
  about: "qcow2 and raw files in a local directory or on a shared mount such as NFS",
  settings: {
    path: {
      about: "directory path, the same on every node, such as /srv/roost",
      validate: (path) => (isCanonicalPath(path) ? null : "expected a single-line absolute path without `.` or `..`, such as /srv/roost"),
    },
    nfs: { about: "NFSv4 export that every node mounts at the path, such as nas:/export/vms", isOptional: true, validate: validateExport },
  },
  hasFiles: true,
  isRemote: false,
  fencesWrites: false,
  hasForeignVolumes: false,
  hasLunId: false,
};

/** Null if the text names an export, otherwise what was expected. */
export function validateExport(text: string): string | null {
  const isValid = /^(?:[a-z0-9][\w.-]*|\[[0-9a-f:.]+\]):\/[\w.+@/-]*$/i.test(text) && !text.split("/").includes("..");
  return isValid ? null : "expected HOST:/PATH, such as nas.example.com:/export/vms";
}
