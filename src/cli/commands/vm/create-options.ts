/** One VM as the options of `roost vm create` say it, without a file. */
import { parseDiskSize } from "../../../model/vm/definition-options.ts";
import { invalid } from "../../../base/errors.ts";
import { formatBytesExact } from "../../../base/units.ts";
import { WINDOWS_PRESET } from "../../../model/vm/windows.ts";
import { getImage } from "../storage/image.ts";
import { parseIntOption, parseKeyValue } from "../../../base/text/option-values.ts";
import type { Session } from "../../client/session.ts";

/** Flags and help. */
export const NEW_VM_OPTIONS: readonly (readonly [flags: string, about: string])[] = [
  ["--image <image>", "what the VM's disk is copied from (roost image list)"],
  ["--cdrom <image...>", "images in its CD drives. Without --image its disk is empty, and the first CD boots"],
  [
    "--os <system>",
    "windows: firmware, TPM, clock, disk and network card as Windows 11 wants them for its installation (roost docs firmware)",
  ],
  ["--cpus <number>", "default: 2"],
  ["--sockets <number>", "CPU sockets; must divide --cpus (default: 1)"],
  ["--memory <size>", "default: 2GiB"],
  ["--disk <size>", "size of its disk (default: 20GiB, or the image's if that is larger)"],
  ["--pool <pool>", "where its disk is made (default: the shared pool if there is one, else where the image is)"],
  ["--network <network...>", "a network card in each of these networks; none: no card (default: default)"],
  ["--firmware <firmware>", "bios or uefi (default: bios)"],
  ["--secure-boot", "UEFI that starts only signed systems"],
  ["--tpm", "a TPM 2.0 of its own"],
  ["--user <name>", "account in the guest that the SSH keys are for (default: the image's own)"],
  ["--label <key=value...>", "labels, for policies and lists"],
  ["--vdc <vdc>", "the tenant that it belongs to"],
];

export interface NewVmOptions {
  image?: string;
  cdrom?: string[];
  os?: string;
  cpus?: string;
  sockets?: string;
  memory?: string;
  disk?: string;
  pool?: string;
  network?: string[];
  firmware?: string;
  secureBoot?: true;
  tpm?: true;
  user?: string;
  label?: string[];
  vdc?: string;
}

const DEFAULTS = { cpus: 2, memoryMib: 2_048, diskBytes: 20 * 2 ** 30 };

/** The definition as a file would say it. */
export async function definitionFromFlags(session: Session, name: string, options: NewVmOptions): Promise<Record<string, unknown>> {
  const { image, cdrom = [], os, cpus, memory, disk, pool, network = [], tpm, user, label = [], vdc } = options;
  if (image === undefined && cdrom.length === 0 && disk === undefined)
    throw invalid(
      "image",
      "expected the name of an image",
      "roost image list shows them; --cdrom installs from a CD; -f FILE makes other VMs",
    );
  const isWindows = os === "windows";
  const minimums = isWindows ? { ...DEFAULTS, ...WINDOWS_PRESET.least } : DEFAULTS;
  const imageBytes = image === undefined ? 0 : (await getImage(session, image)).sizeBytes;
  const firmware = chooseFirmware(options);
  const first = {
    ...(image === undefined ? {} : { image }),
    ...(pool === undefined ? {} : { pool }),
    size: disk === undefined ? formatBytesExact(Math.max(minimums.diskBytes, imageBytes)) : parseDiskSize("--disk", disk),
    ...(isWindows ? WINDOWS_PRESET.disk : {}),
  };
  const cds = cdrom.map((one) => ({ ...(one.includes("/") ? { source: one } : { image: one }), device: "cdrom" }));
  const nics = network.length === 0 && isWindows ? [{}] : network.filter((one) => one !== "none").map((one) => ({ network: one }));
  return {
    name,
    cpus: cpus === undefined ? minimums.cpus : parseIntOption("cpus", cpus, 1, 10_000),
    ...(options.sockets === undefined ? {} : { sockets: parseIntOption("sockets", options.sockets, 1, 10_000) }),
    memory: memory ?? minimums.memoryMib,
    disks: [first, ...cds],
    ...(nics.length > 0 || network.length > 0 ? { nics: nics.map((nic) => ({ ...nic, ...(isWindows ? WINDOWS_PRESET.nic : {}) })) } : {}),
    ...(isWindows ? WINDOWS_PRESET.machine : os === undefined ? {} : { os }),
    ...(firmware === undefined ? {} : { firmware }),
    ...(tpm === undefined ? {} : { tpm }),
    ...(user === undefined ? {} : { context: { user } }),
    ...(label.length === 0 ? {} : { labels: Object.fromEntries(label.map((text) => parseKeyValue("--label", text))) }),
    ...(vdc === undefined ? {} : { vdc }),
  };
}

function chooseFirmware({ firmware, secureBoot }: NewVmOptions): string | undefined {
  if (secureBoot !== true) return firmware;
  if (firmware === "bios") throw invalid("--secure-boot", "needs UEFI, and --firmware says bios");
  return "uefi-secure";
}
