/**
 * Bars the original of a VM that moves home from starting, by reserving more CPU for it than any host has. Admission control then refuses to
 * power it on, whether an admin, autostart or HA asks. Unlike a conversion to a template, this works on ESXi too, and unlike unregistering the
 * VM, it can be undone in place.
 */
import { precondition } from "../../base/errors.ts";
import { tryParseJson } from "../../base/failures.ts";
import { type Infer, number, object, type SchemaNode, text, validateSchema, wholeNumber } from "../../base/schema.ts";
import type { InstanceRef } from "../driver.ts";
import { type Element, formatArguments, formatElement, formatOptions, type Ref, type SoapSession } from "./soap.ts";
import { toClusterGeneration } from "../../model/cluster/cluster.ts";

const BAR_MHZ = 100_000_000;
const KEY = "roost.moved";
const NOTE = "Moved to roost. Its CPU reservation keeps this original from starting next to the copy.";

/** Who barred it, and the allocation that it had. */
const barSchema = object({ vmId: text, generation: wholeNumber, reservation: number, limit: number });

/** The value of an entry of `extraConfig` that holds JSON. Null if it is missing or invalid. */
export function readJsonOption<Schema extends SchemaNode>(options: Element[], key: string, schema: Schema): Infer<Schema> | null {
  const value = tryParseJson(options.findLast((option) => option.text("key") === key)?.text("value") ?? "");
  return validateSchema(schema, value) === null ? (value as Infer<Schema>) : null;
}

export function isBarred(allocation: Element): boolean {
  return allocation.number("reservation") === BAR_MHZ;
}

/** @param claim the last one that the VM had in the cloud */
export async function bar(session: SoapSession, vm: Ref, claim: InstanceRef): Promise<void> {
  const config = (await session.read(vm, ["config"])).get("config");
  const before = readBar(config, claim);
  // A late attempt must not lower the generation.
  if (before !== null && before.generation >= claim.generation) return;
  const allocation = config.get("cpuAllocation");
  const { reservation, limit } = before ?? { reservation: allocation.number("reservation"), limit: allocation.number("limit") || -1 };
  const annotation = `${withoutNote(config)}\n${NOTE}`.trim();
  await reconfigure(session, vm, config, { annotation, reservation: BAR_MHZ, limit: -1 }, JSON.stringify({ ...claim, reservation, limit }));
}

/**
 * For a start after a move has failed. Only a later claim can lift the bar, so a deposed leader that is still starting the VM cannot lift that of
 * a move which has succeeded since.
 */
export async function liftBar(session: SoapSession, vm: Ref, config: Element, claim: InstanceRef): Promise<void> {
  const found = readBar(config, claim);
  if (found === null) return;
  if (claim.generation <= found.generation) throw precondition("original-barred", "the VM is moving home, or has moved");
  await reconfigure(session, vm, config, { ...found, annotation: withoutNote(config) || " " }, "");
}

/** @throws RoostError `precondition` for a bar whose move may have succeeded, because the original is then out of date */
function readBar(config: Element, { vmId, generation }: InstanceRef): Infer<typeof barSchema> | null {
  if (!isBarred(config.get("cpuAllocation"))) return null;
  const found = readJsonOption(config.list("extraConfig"), KEY, barSchema);
  if (found?.vmId !== vmId)
    throw precondition(
      "original-barred",
      "it is the original of another VM that has moved home",
      "if that VM is gone, remove the CPU reservation in vSphere",
    );
  if (toClusterGeneration(generation) !== toClusterGeneration(found.generation))
    throw precondition(
      "original-barred",
      "it may have moved home after the restored state was saved",
      "see `roost doctor` for its newer disks; to use the original, remove its CPU reservation in vSphere",
    );
  return found;
}

function withoutNote(config: Element): string {
  return config.rawText("annotation").replace(NOTE, "").trim();
}

/** vSphere refuses it if the configuration has changed since it was read. */
async function reconfigure(
  session: SoapSession,
  vm: Ref,
  config: Element,
  { annotation, reservation, limit }: { annotation: string; reservation: number; limit: number },
  record: string,
): Promise<void> {
  const spec = formatElement("spec", [
    formatArguments({ changeVersion: config.text("changeVersion") || undefined, annotation }),
    formatElement("cpuAllocation", [formatArguments({ reservation, limit })]),
    formatOptions({ [KEY]: record }),
  ]);
  await session.runTask("ReconfigVM_Task", vm, spec);
}
