/**
 * Whoever has a Ceph pool's key can redirect an RBD image to a local file of the host that opens it (`rbd migration prepare --import-only`), and
 * librbd has no option to forbid that. So a tool that opens one sees only the files of its own operation.
 */
import { jail } from "../../base/process/jail.ts";
import { type DiskAddress, listLocalPaths } from "../../model/storage/disk.ts";

type Command = readonly [string, ...string[]];

/** @param paths what the command uses besides the volumes */
export function confine(command: Command, volumes: readonly DiskAddress[], paths: readonly string[] = []): Command {
  const opensRbd = volumes.some((volume) => volume.kind === "network" && volume.protocol === "rbd");
  return opensRbd ? jail(command, [...volumes.flatMap(listLocalPaths), ...paths]) : command;
}
