/** What a reaper runs once the owner of its lab has ended. See reaper.ts. */
import { rm } from "node:fs/promises";
import { DebianHosts } from "./debian.ts";
import { Lab } from "./lab.ts";
import { unmountBelow } from "./mounts.ts";
import { kill, listDirProcesses } from "./processes.ts";
import type { LabKind } from "./reaper.ts";

const REMOVERS: Record<LabKind, (base: string) => Promise<unknown>> = {
  lab: (base) => Lab.downAt(base),
  "debian-hosts": (base) => DebianHosts.removeAt(base),
  async daemons(base) {
    for (const { pid } of listDirProcesses(base)) kill(pid);
    await unmountBelow(base);
    await rm(base, { recursive: true, force: true, maxRetries: 5 });
  },
};

await REMOVERS[process.argv[2] as LabKind](process.env["ROOST_LAB_BASE"]!);
