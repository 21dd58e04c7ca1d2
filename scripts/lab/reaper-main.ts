/** What a reaper runs once the owner of its lab has ended. See reaper.ts. */
import { DebianHosts } from "./debian.ts";
import { Lab } from "./lab.ts";
import { type LabKind, removeDaemons } from "./reaper.ts";

const REMOVERS: Record<LabKind, (base: string) => Promise<unknown>> = {
  lab: (base) => Lab.downAt(base),
  "debian-hosts": (base) => DebianHosts.removeAt(base),
  daemons: removeDaemons,
};

await REMOVERS[process.argv[2] as LabKind](process.env["ROOST_LAB_BASE"]!);
