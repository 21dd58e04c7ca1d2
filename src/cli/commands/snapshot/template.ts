/** `roost template`. */
import { createReadStream } from "node:fs";
import { invalid } from "../../../base/errors.ts";
import { sanitize } from "../../../base/text/sanitize.ts";
import { formatBytes, formatMib } from "../../../base/units.ts";
import type { Template__Output } from "../../../gen/roost/v1/snapshot.ts";
import type { OptionValues } from "../../../base/text/option-values.ts";
import { DEFAULT_VDC } from "../../../model/vm/vm.ts";
import { addActionCommands } from "../../actions.ts";
import { COPY_OPTIONS, withCopyEnds } from "../../client/datacenter.ts";
import { saveDownload, streamDownload } from "../../client/download.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import { addReadCommands, getObject } from "../../client/objects.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { isDryRun, printWarnings } from "../../io.ts";
import { type Column, formatFields } from "../../output/format.ts";
import { formatTime } from "../../output/time.ts";
import { listContentFields } from "./snapshot.ts";
import { formatCpuCount } from "../../../model/vm/cpu-share.ts";

const COLUMNS: Column<Template__Output>[] = [
  { header: "NAME", cell: (row) => row.name },
  { header: "STATE", cell: (row) => row.state },
  { header: "CPUS", cell: (row) => formatCpuCount(row.definition), right: true },
  { header: "MEMORY", cell: (row) => formatMib(row.definition?.memoryMib ?? 0), right: true },
  { header: "SIZE", cell: (row) => formatBytes(row.sizeBytes), right: true },
  { header: "CREATED", cell: (row) => formatTime(row.createdAtMs) },
  { header: "DESCRIPTION", cell: (row) => row.description.split("\n")[0] ?? "", wide: true },
  { header: "VDC", cell: (row) => row.vdc, wide: true },
];

function formatTemplate(row: Template__Output): string {
  return formatFields([
    ["Template", row.name],
    ["State", row.state],
    ["Source", row.source === "" ? "an upload" : `VM ${row.source}`],
    ["Description", row.description],
    ["VDC", row.vdc === "default" ? "" : row.vdc],
    ["Created", `${formatTime(row.createdAtMs)} by ${row.createdBy}`],
    ["Captured", row.capturedAtMs === 0 ? "" : formatTime(row.capturedAtMs)],
    ...listContentFields(row.definition, row.disks),
  ]);
}

/** Prints the result of creating a template, optionally waiting for it first. */
async function reportCreation(
  session: Session,
  { template, taskIds, warnings }: { template: Template__Output | null; taskIds: string[]; warnings: string[] },
  wait: boolean,
): Promise<void> {
  const { io } = session;
  const name = template?.name ?? "";
  printWarnings(io, warnings);
  if (wait) for (const id of taskIds) await followTask(session, { id, name });
  const current = wait && !isDryRun(io) ? await getObject(session, "template", name) : template;
  if (session.isStructured) return await session.print(session.json("ImportTemplateResponse")({ template: current, taskIds, warnings }));
  io.out(`${name}: ${wait ? "created" : `creating; follow it with \`roost task watch ${taskIds[0] ?? ""}\``}\n`);
}

export function addTemplateCommands(program: RoostCommand): void {
  const template = program
    .command("template")
    .description("Manage templates, which hold the disks and configuration for new VMs. See `roost docs templates`.");

  addReadCommands(template, "template", COLUMNS, formatTemplate);

  template
    .command("create <name>")
    .summary("Create a template from a stopped VM")
    .description("Create a template from the disks, UEFI variables and configuration of a stopped VM. The VM is not changed.")
    .requiredOption("--from-vm <vm>", "Stopped VM to copy")
    .option("--description <text>", "Description of the template")
    .option(...WAIT)
    .addHelpText(
      "after",
      `
Examples:
  roost template create web --from-vm web1 --wait
  roost vm create web --template web --count 50`,
    )
    .sessionAction(async (session, name: string, options: { fromVm: string; description?: string; wait?: boolean }) => {
      const { fromVm: vm, description = "", wait = false } = options;
      const request = { name, vm, description };
      const { taskId, ...created } = await session.call("TemplateService", "CreateTemplate", request);
      await reportCreation(session, { ...created, taskIds: [taskId] }, wait);
    });

  template
    .command("download <template> [file]")
    .summary("Download a template as a tar archive")
    .description("Download a template to a new tar archive (default: TEMPLATE.tar). Use - to write to standard output.")
    .sessionAction(async (session, name: string, path: string | undefined) => {
      const found = await getObject(session, "template", name);
      const { downloadTemplate } = await import("../../client/template-archive.ts");
      // The node that responds must not choose the path.
      await saveDownload(session.io, found.name, path ?? `${name}.tar`, (write) => downloadTemplate(session, found, write));
    });

  template
    .command("upload <name> <file>")
    .summary("Create a template from a tar archive")
    .description("Create a template from an archive that `roost template download` wrote. Use - to read standard input.")
    .option("--pool <pool>", "Pool to store the disks in (default: the shared pool if there is one, otherwise `default`)")
    .option("--vdc <vdc>", "Virtual datacenter (tenant) that owns the template")
    .option(...WAIT)
    .sessionAction(async (session, name: string, path: string, options: { pool?: string; vdc?: string; wait?: boolean }) => {
      const { pool = "", vdc = "", wait = false } = options;
      const { uploadTemplate } = await import("../../client/template-archive.ts");
      const open = (): AsyncIterable<Uint8Array> =>
        path === "-" ? session.io.raw.input() : createReadStream(path, { highWaterMark: 2 ** 20 });
      await reportCreation(session, await uploadTemplate(session, { name, pool, vdc }, { path, open }), wait);
    });

  template
    .command("copy <template>")
    .summary("Copy a template to or from another datacenter")
    .description(
      "Copy a template to or from another datacenter, through this machine, and verify its checksums. See `roost docs datacenters`.",
    )
    .addOptions(COPY_OPTIONS)
    .option(
      "--vdc <vdc>",
      "Virtual datacenter (tenant) that owns the copy (default: the one with the same name; required for a tenant's template from another datacenter)",
    )
    .sessionAction((session, original: string, options: OptionValues<typeof COPY_OPTIONS> & { vdc?: string }) =>
      withCopyEnds(session, options, async (source, target) => {
        const found = await getObject(source, "template", original);
        // What is created here is not for another datacenter to choose.
        const isForeign = options.fromDatacenter !== undefined;
        if (isForeign && options.vdc === undefined && found.vdc !== DEFAULT_VDC)
          throw invalid("--vdc", `is required, because the template belongs to vdc ${sanitize(found.vdc)} there`);
        const { name = isForeign ? original : found.name, pool = "", vdc = found.vdc } = options;
        if (isDryRun(session.io)) {
          const request = { name, pool, vdc, definition: found.definition, validateOnly: true };
          return void (await target.call("TemplateService", "ImportTemplate", request));
        }
        const { downloadTemplate, uploadTemplate } = await import("../../client/template-archive.ts");
        const open = (): AsyncIterable<Uint8Array> => streamDownload((write) => downloadTemplate(source, found, write));
        await reportCreation(target, await uploadTemplate(target, { name, pool, vdc }, { path: original, open }), true);
      }),
    );

  addActionCommands(template, "template");
}
