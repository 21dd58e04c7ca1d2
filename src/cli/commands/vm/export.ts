/** roost vm export: saves an OVA, or prints definitions with every default written out, so that reading them back changes nothing. */
import { EXPORT_NOTE, exportDefinition, listRedactedKeys } from "../../../model/vm/definition-format.ts";
import { invalid, unavailable } from "../../../base/errors.ts";
import { saveDownload } from "../../client/download.ts";
import { EXIT, Exit } from "../../exit.ts";
import { TransferProgress } from "../../output/transfer-progress.ts";
import { printValue, toYaml } from "../../output/format.ts";
import { forEachItem, type Session } from "../../client/session.ts";
import { getVm } from "./select.ts";
import { printNote } from "../../io.ts";

export async function exportOva(session: Session, [name = "", ...others]: string[], path: string): Promise<void> {
  const { io, client } = session;
  if (others.length > 0) throw invalid("--ova", "expected one VM", "export each VM to a file of its own");
  const { id, definition } = await getVm(session, name);
  for (const { target, source, clone, device } of definition?.disks ?? [])
    if (device !== "disk" || (source !== "" && clone === false))
      printNote(io, "warning", `${target} (${source}) is left out, because it is not one of the VM's own hard disks`);
  await saveDownload(io, name, path, async (write) => {
    const progress = new TransferProgress(io, name, "received");
    let received = 0;
    let total = 0;
    try {
      for await (const { data, totalBytes, convertedPercent } of client.watch(
        "ExportService",
        "DownloadVm",
        { vm: id },
        { signal: io.signal },
      )) {
        total = totalBytes;
        if (total === 0) progress.reportConversion(convertedPercent);
        else await write(data).then(() => progress.report((received += data.length), total));
      }
    } catch (thrown) {
      throw io.signal.aborted ? new Exit(EXIT.interrupted) : thrown;
    }
    if (total === 0 || received !== total)
      throw unavailable("download-incomplete", "the export ended before the whole archive was received", "try again");
  });
}

export async function exportVms(session: Session, names: string[]): Promise<void> {
  const { io, format } = session;
  const definitions = new Map<string, Record<string, unknown>>();
  try {
    await forEachItem(io, names, async (name) => {
      const vm = await getVm(session, name);
      const definition = vm.nextDefinition ?? vm.definition;
      if (definition === null) return;
      definitions.set(name, exportDefinition(definition));
      const keys = listRedactedKeys(definition);
      if (keys.length === 0) return;
      const where = `vdc ${definition.vdc === "" ? "default" : definition.vdc}`;
      printNote(io, "warning", `${name} is exported without ${keys.join(", ")}, which only operators of ${where} can see`);
    });
  } finally {
    // The VMs that exist are printed, even if others are missing.
    const found = [...new Set(names)].flatMap((name) => definitions.get(name) ?? []);
    if (format === "json" && (found.length > 0 || names.length > 1)) await printValue(io, "json", names.length === 1 ? found[0] : found);
    if (format !== "json" && found.length > 0) io.out(EXPORT_NOTE + (await Promise.all(found.map(toYaml))).join("---\n"));
  }
}
