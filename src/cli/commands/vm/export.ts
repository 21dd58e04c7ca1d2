/** roost vm export: prints definitions with every default written out, so that reading them back changes nothing. */
import { EXPORT_NOTE, exportDefinition, listRedactedKeys } from "../../../model/vm/definition-format.ts";
import { colorize } from "../../io.ts";
import { printValue, toYaml } from "../../output/format.ts";
import { forEachItem, type Session } from "../../client/session.ts";
import { getVm } from "./select.ts";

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
      io.err(
        `${colorize(io, "yellow", "warning:", "err")} ${name} is exported without ${keys.join(", ")}, which only operators of ${where} can see\n`,
      );
    });
  } finally {
    // The VMs that exist are printed, even if others are missing.
    const found = [...new Set(names)].flatMap((name) => definitions.get(name) ?? []);
    if (format === "json" && (found.length > 0 || names.length > 1)) await printValue(io, "json", names.length === 1 ? found[0] : found);
    if (format !== "json" && found.length > 0) io.out(EXPORT_NOTE + (await Promise.all(found.map(toYaml))).join("---\n"));
  }
}
