/** `roost vm set`, `edit` and `apply`: three ways to change a VM's definition (docs/how-to/updating-vms.md). */
import { type DefinitionInput, writeDefinition } from "../../../model/vm/definition-format.ts";
import { invalid, precondition } from "../../../base/errors.ts";
import type { Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { describeChanges, desiredDefinition } from "../../../model/vm/definition-diff.ts";
import { applySetOptions, SET_OPTIONS, type SetOptions } from "../../../model/vm/definition-options.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { type DefinitionFile, parseVmFile } from "../../input/definition-file.ts";
import { EXIT, Exit, printError } from "../../exit.ts";
import { type Draft, type Io, printWarnings } from "../../io.ts";
import { WAIT } from "../../client/follow-task.ts";
import { toYaml } from "../../output/format.ts";
import { type Session } from "../../client/session.ts";
import { locateViolations, getViolations } from "./create.ts";
import { addBatchCommand, getVm, type Selection, selectVms } from "./select.ts";
import { listVmFields, toVmFieldOption } from "../../../model/vm/fields.ts";
import { type ProtectionLoss } from "../../../base/rpc/protection-losses.ts";
import { confirmCalls, describeProtectionLosses } from "../../client/consent.ts";
import { type BulkAction, callAlone, planBulk, runBulk } from "../../client/bulk.ts";
import { ignore } from "../../../base/failures.ts";
import { readManifestInput } from "../../input/files.ts";
import { planVmChanges } from "../manifest/vm-plan.ts";
import { describeRemovedDisks, Results, updateVm } from "./update-results.ts";
import { Renames } from "../manifest/renames.ts";

/** How often `vm set` tries when it loses a race with another update. */
const MAX_ATTEMPTS = 50;
const UNCHANGED_HINT = "nothing was changed; see `roost help vm-file` for a complete example";

const REMOVE_DISKS_QUESTION = "Continue? Removed disks stay in the trash for one day by default (see `roost volume list`).";

interface ConfirmFlags extends Selection {
  wait?: boolean;
  dryRun?: boolean;
}

interface ApplyOptions extends ConfirmFlags {
  file: string;
}

export function addVmChanges(vm: RoostCommand): void {
  addBatchCommand(vm, "set", "Move the named VMs to this vdc, with their volumes, snapshots and backups. ")
    .description("Change the settings of VMs. Some changes take effect after the next `roost vm restart`.")
    .addOptions(SET_OPTIONS)
    .addOptions(listVmFields("vm set").map(toVmFieldOption))
    .option("--dry-run", "Show what would change without changing it")
    .option(...YES)
    .option("--wait", "Wait until new disks and NICs are attached (default)")
    .option("--no-wait", "Return as soon as the change is accepted")
    .sessionAction((session, names: string[], options: SetOptions & ConfirmFlags) => setVms(session, names, options));

  vm.command("rename <vm> <name>")
    .description("Rename a VM")
    .sessionAction((session, before: string, name: string) => setVms(session, [before], { name }));

  vm.command("edit <vm>")
    .description("Edit the definition of a VM in $VISUAL, $EDITOR or vi. You can review the changes before they are applied.")
    .sessionAction((session, name: string) => editVm(session, name));

  vm.command("apply")
    .description("Create or update VMs from a file. `roost apply` does the same, and also reads other resources.")
    .requiredOption("-f, --file <file>", "YAML or JSON file; - reads standard input")
    .option("--dry-run", "Show what would change without changing it")
    .option(...YES)
    .option(...WAIT)
    .sessionAction((session, options: ApplyOptions) => applyFile(session, options));
}

/** The options of `vm set` that do not change the definition. */
const CONTROL_OPTIONS = new Set(["selector", "all", "acceptLoss", "yes", "wait", "dryRun", "plan", "data", "tokenFile"]);

async function setVms(session: Session, names: string[], flags: SetOptions & ConfirmFlags): Promise<void> {
  const { vdc, ...others } = flags;
  if (vdc === "") throw invalid("--vdc", "expected the name of a vdc");
  // With a selector, `--vdc` says where to look.
  const moveToVdc = vdc !== undefined && names.length > 0;
  const [options, selection] = moveToVdc ? [flags, others] : [others, flags];
  const { dryRun = false, yes = false } = options;
  if (Object.keys(options).every((key) => CONTROL_OPTIONS.has(key)))
    throw invalid("", "nothing to change", "see `roost vm set --help` for the options");
  const action: BulkAction = {
    field: "setVm",
    toEntry(vm) {
      const definition = applySetOptions(desiredDefinition(vm), options, vm.definition?.disks);
      return { vm: vm.id, definition, revision: vm.revision, moveToVdc };
    },
  };
  const vms = await selectVms(session, names, selection, { confirmVerb: dryRun ? undefined : "Update", action });
  if (options.name !== undefined && vms.length > 1) throw invalid("--name", "only one VM can be renamed at a time");
  if (options.removeDisk !== undefined) {
    const lines = vms.flatMap((vm) => describeRemovedDisks(vm, applySetOptions(desiredDefinition(vm), options)));
    await confirmCalls(session, () => planBulk(vms, action), { lines, question: REMOVE_DISKS_QUESTION, yes });
  }
  const wait = options.wait !== false && !dryRun;
  const results = new Results(session, dryRun);
  const befores = new Map(vms.map((vm) => [vm.id, vm]));
  const plugging: string[] = [];
  try {
    await runBulk(session, vms, action, {
      wait,
      onResult({ id }, { vm, task, warnings, cost = null }) {
        const before = befores.get(id)!;
        results.addUpdated({ before, after: vm ?? before, warnings, cost: vms.length === 1 ? cost : null });
        if (vms.length > 1) results.addCost("these VMs", cost);
        if (wait && task !== "") plugging.push(id);
      },
      // Retrying on the fresh definition preserves the other update.
      async onConflict({ id }) {
        for (let tries = 2; ; tries++) {
          befores.set(id, await getVm(session, id));
          const result = await callAlone(session, befores.get(id)!, action).catch(ignore(tries < MAX_ATTEMPTS ? ["conflict"] : [], null));
          if (result !== null) return result;
        }
      },
    });
  } finally {
    for (const id of session.io.signal.aborted ? [] : plugging) await results.refresh(befores.get(id)!);
    await results.print(vms.map(({ name }) => name));
  }
}

/** A manifest removes what it leaves out, which is easily overlooked. So a person is also asked before VMs lose protection. A script is only warned. */
export function confirmManifest(io: Io, { losses, protectionLosses }: ManifestLosses, yes: boolean): Promise<void> {
  const lost = losses.length > 0 || io.ask !== null ? describeProtectionLosses(protectionLosses) : [];
  return confirm(
    io,
    [...losses, ...lost],
    `Continue?${losses.length > 0 ? " What is removed stays in the trash for one day by default." : ""}`,
    yes,
  );
}

export interface ManifestLosses {
  /** Data that would be lost. */
  losses: string[];
  protectionLosses: ProtectionLoss[];
}

/** Returns a session whose calls add the protection that they cost to `protectionLosses`. */
export function collectLosses(session: Session, protectionLosses: ProtectionLoss[]): Session {
  const call: Session["call"] = async (service, method, request) => {
    // Only dry runs are collected. They need no request ID.
    if ((request as { dryRun?: boolean }).dryRun !== true) return await session.call(service, method, request);
    const own: ProtectionLoss[] = [];
    const response = await session.client.call(service, method, request, { ...session.limits, protectionLosses: own });
    protectionLosses.push(...own);
    return response;
  };
  return { ...session, call };
}

const EDIT_HEADER = `# Edit the definition, then save and exit. You can review the changes before they are applied.
# To cancel, exit without changing anything.
`;

async function editVm(session: Session, name: string): Promise<void> {
  const { io } = session;
  const before = await getVm(session, name);
  if (io.ask === null || io.openDraft === null) {
    const hint = `run \`roost vm export ${before.name} > FILE\`, edit the file, then run \`roost apply -f FILE\``;
    throw precondition("terminal-required", "`roost vm edit` requires a terminal", hint);
  }
  const draft = await io.openDraft(`${before.name}.yaml`, EDIT_HEADER + (await toYaml(writeDefinition(desiredDefinition(before)))));
  const results = new Results(session, false);
  let isSame = false;
  try {
    const definition = await editUntilValid(session, before, draft, io.ask);
    isSame = definition === null;
    if (definition === null) io.out(`${before.name}: unchanged\n`);
    else await results.change(before, definition);
  } finally {
    await results.print([before.name]);
    if (isSame || results.hasChanges) await draft.discard();
    else io.err(`Nothing was changed. Your edits are saved in ${draft.path}\n`);
  }
}

/** Reopens the editor until the text is valid and confirmed. Returns null if nothing changed; throws `Exit` if the user cancels. */
async function editUntilValid(
  session: Session,
  before: Vm__Output,
  draft: Draft,
  ask: NonNullable<Io["ask"]>,
): Promise<DefinitionInput | null> {
  const { io } = session;
  for (;;) {
    const tried = await validateDraft(session, before, draft.path, await draft.edit());
    if (tried?.changes.length === 0) return null;
    for (const line of tried?.changes ?? []) io.err(`${line}\n`);
    const answer = (await ask(tried === null ? "Edit again? [Y/n] " : "Apply these changes? [y/N, e to edit again] ")).toLowerCase();
    const isYes = answer === "y" || answer === "yes";
    if (tried !== null && isYes) return tried.definition;
    const isAgain = tried === null ? isYes || answer === "" : answer === "e";
    if (!isAgain || io.signal.aborted) throw new Exit(io.signal.aborted ? EXIT.interrupted : EXIT.failed);
  }
}

/** Prints validation errors with their line numbers, and returns null if there are any. */
async function validateDraft(
  session: Session,
  before: Vm__Output,
  path: string,
  text: string,
): Promise<{ definition: DefinitionInput; changes: string[] } | null> {
  try {
    const file = await parseVmFile(session, path, text);
    const [definition, more] = file.definitions;
    if (definition === undefined || more !== undefined) throw invalid(path, "expected exactly one VM definition");
    const { after, warnings } = await updateVm(session, before, definition, true).catch((error: unknown) => {
      throw withLineNumbers(file, path, error);
    });
    if (file.faults.length > 0) throw locateViolations(file, path, [], UNCHANGED_HINT);
    printWarnings(session.io, warnings);
    return { definition, changes: describeChanges(before, after) };
  } catch (error) {
    printError(session.io, error);
    return null;
  }
}

function withLineNumbers(file: DefinitionFile<DefinitionInput>, name: string, error: unknown): unknown {
  const violations = getViolations(error);
  return violations === null ? error : locateViolations(file, name, violations, UNCHANGED_HINT);
}

async function applyFile(session: Session, { file: path, dryRun = false, yes = false, wait = false }: ApplyOptions): Promise<void> {
  const { name, text } = await readManifestInput(session, path);
  const file = await parseVmFile(session, name, text);
  const protectionLosses: ProtectionLoss[] = [];
  const renames = new Renames(session);
  const definitions = await renames.followVms(file.definitions);
  const plan = await planVmChanges(collectLosses(session, protectionLosses), definitions, { wait, vms: await renames.listVms() });
  if (plan.violations.length > 0 || file.faults.length > 0) throw locateViolations(file, name, plan.violations, UNCHANGED_HINT);
  const names = definitions.map((definition) => definition.name ?? "");
  if (dryRun) {
    printWarnings(session.io, plan.losses);
    return await plan.results.print(names);
  }
  await confirmManifest(session.io, { losses: plan.losses, protectionLosses }, yes);
  await plan.run((results) => results.print(names));
}
