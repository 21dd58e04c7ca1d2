/** roost vm set, edit and apply: three ways to give VMs another definition (docs/how-to/updating-vms.md). */
import { type DefinitionInput, writeDefinition } from "../../../model/vm/definition-format.ts";
import { asRoostError, invalid, precondition, type Violation } from "../../../base/errors.ts";
import type { CreateVmResponse__Output, Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { describeChanges, desiredDefinition } from "../../../model/vm/definition-diff.ts";
import { type SetOptions, applySetOptions } from "../../../model/vm/definition-options.ts";
import { guestDiskPath } from "../../../model/storage/disk.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { type DefinitionFile, parseVmFile, splitField } from "../../input/definition-file.ts";
import { EXIT, Exit, printError } from "../../exit.ts";
import { type Draft, type Io } from "../../io.ts";
import { followTask } from "../../client/follow-task.ts";
import { printValue, toYaml } from "../../output/format.ts";
import { printWarnings } from "../../resource.ts";
import { forEachRow, type Session } from "../../client/session.ts";
import { locateViolations, readInput, getViolations } from "./create.ts";
import { formatDisk, getVm, isOwnedDisk, listAllVms, resolveVms } from "./lifecycle.ts";
import { listPlannedWarnings } from "../../output/vm-status.ts";

/** How often a change of single values is repeated when somebody else was faster. */
const MAX_ATTEMPTS = 5;
const UNCHANGED_HINT = "nothing was changed; roost help vm-file shows a whole definition";

export const REMOVE_DISKS_QUESTION = "Continue? Removed disks are kept for a day by default; `roost volume list` shows them.";

interface ConfirmFlags {
  yes?: boolean;
  force?: boolean;
  dryRun?: boolean;
}

interface ApplyOptions extends ConfirmFlags {
  file: string;
}

export function addVmChanges(vm: RoostCommand): void {
  vm.command("set <vm...>")
    .description("change VMs; what a running VM cannot take at once waits for `roost vm restart`")
    .option("--memory <size>", "such as 2GiB")
    .option("--cpus <n>", "number of virtual CPUs")
    .option("--sockets <n>", "number of CPU sockets; must divide the number of CPUs")
    .option("--machine-type <type>", "such as pc-i440fx-7.2; latest: the newest at each start; keep: the one it last ran with")
    .option("--disk-size <disk=size...>", "grow disks, such as vda=20GiB or vda=+5GiB")
    .option("--add-disk <size...>", "add empty disks, such as 20GiB, or POOL/20GiB for another pool than that of the first disk")
    .option("--attach-volume <volume...>", "attach existing volumes as disks, by id or POOL/FILE; they outlive the VM")
    .option("--remove-disk <disk...>", "take disks away, such as vdb; their data stay in the trash for a while")
    .option("--cdrom <image>", "put an image (roost image list) or POOL/FILE into the CD drive; none: take out what is in it")
    .option("--boot-order <disks>", "what the firmware tries first, such as cdrom or vdb,vda; default: the disks, then the CDs")
    .option("--add-nic <network...>", "add network cards")
    .option("--remove-nic <address...>", "take network cards away, by their IP address, MAC address or network")
    .option("--label <key=value...>", "add labels, or change them")
    .option("--remove-label <key...>", "take labels away")
    .option("--ha <on|off|auto>", "whether HA recovers it; auto: if all its pools are shared")
    .option("--priority <n>", "VMs with a higher number are recovered first")
    .option("--restart <when>", "never, on-failure or always")
    .option("--description <text>", "for people")
    .option("--name <name>", "another name, for a single VM")
    .option("--rerun", "at the next start cloud-init does its work again, with new SSH host keys")
    .option("--force", "remove a disk even if QEMU holds its only copy")
    .option("--dry-run", "show what would change, and change nothing")
    .option(...YES)
    .sessionAction((session, names: string[], options: SetOptions & ConfirmFlags) => setVms(session, names, options));

  vm.command("rename <vm> <name>")
    .description("give a VM another name; the same as roost vm set VM --name NAME")
    .sessionAction((session, before: string, name: string) => setVms(session, [before], { name }));

  vm.command("edit <vm>")
    .description("change the definition of a VM in your editor ($VISUAL, $EDITOR or vi); shows the changes before it makes them")
    .sessionAction((session, name: string) => editVm(session, name));

  vm.command("apply")
    .description("make the VMs of a file as the file says: creates what is missing, and changes what differs")
    .requiredOption("-f, --file <file>", "YAML or JSON (roost help vm-file); - reads standard input")
    .option("--dry-run", "show what would change, and change nothing")
    .option(...YES)
    .sessionAction((session, options: ApplyOptions) => applyFile(session, options));
}

async function setVms(session: Session, names: string[], options: SetOptions & ConfirmFlags): Promise<void> {
  const { dryRun = false, plan: _alias, yes = false, force = false, ...wishes } = options;
  if (Object.keys(wishes).length === 0) throw invalid("options", "expected at least one thing to change", "roost vm set --help lists them");
  const vms = await resolveVms(session, names);
  if (options.name !== undefined && vms.length > 1) throw invalid("--name", "is for a single VM");
  if (wishes.removeDisk !== undefined)
    await confirmDataLoss(
      session.io,
      vms.flatMap((vm) => describeRemovedDisks(vm, applySetOptions(desiredDefinition(vm), wishes))),
      yes,
    );
  const results = new Results(session, dryRun);
  try {
    await forEachRow(session.io, vms, async ({ id }) => {
      for (let tries = 1; ; tries++) {
        const before = await getVm(session, id);
        try {
          return await results.change(before, applySetOptions(desiredDefinition(before), wishes), force);
        } catch (error) {
          // Only the values that were asked for change. So the change of somebody else stays, too.
          if (asRoostError(error).fault.kind !== "conflict" || tries === MAX_ATTEMPTS) throw error;
        }
      }
    });
  } finally {
    await results.print(vms.map(({ name }) => name));
  }
}

/** A line for each disk of its own that the VM would not have any more. A file may be older than a disk, so its writer may not know of it. */
function describeRemovedDisks(before: Vm__Output, { disks }: DefinitionInput): string[] {
  const lost = ((before.nextDefinition ?? before.definition)?.disks ?? []).filter(
    (disk) => isOwnedDisk(disk) && !disks?.some(({ target }) => target === disk.target),
  );
  return lost.map(
    (disk) =>
      `vm ${before.name} loses its ${formatDisk(disk)}${disk.bus === "virtio" ? `; in the guest it is ${guestDiskPath(disk.target)}` : ""}`,
  );
}

function confirmDataLoss(io: Io, losses: readonly string[], yes: boolean): Promise<void> {
  return confirm(io, losses, REMOVE_DISKS_QUESTION, yes);
}

/** Refused if somebody has changed the definition since `before`. */
async function updateVm(
  { io, call }: Session,
  before: Vm__Output,
  definition: DefinitionInput,
  dryRun: boolean,
  force = false,
): Promise<UpdateResult> {
  const request = { vm: before.id, definition, revision: before.revision, dryRun, force, requestId: dryRun ? "" : io.newId() };
  const { vm, warnings, task } = await call("VmService", "UpdateVm", request);
  return { before, after: vm ?? before, warnings, task };
}

type CreateResult = Pick<CreateVmResponse__Output, "vms" | "warnings">;

interface UpdateResult {
  before: Vm__Output;
  after: Vm__Output;
  warnings: string[];
  /** Gives the running VM its new devices; empty: there are none. */
  task: string;
}

/** What became of each VM, printed in the order in which they were named. */
class Results {
  readonly #session: Session;
  readonly #dryRun: boolean;
  readonly #rows = new Map<string, { vm: Vm__Output; result: "created" | "updated" | "unchanged"; text: string }>();
  readonly #warnings: string[] = [];

  constructor(session: Session, dryRun: boolean) {
    this.#session = session;
    this.#dryRun = dryRun;
  }

  /** Changes the VM, and waits until it has its new disks and NICs, or it is known that they wait for a restart. */
  async change(before: Vm__Output, definition: DefinitionInput, force = false): Promise<void> {
    const changed = await updateVm(this.#session, before, definition, this.#dryRun, force);
    this.addUpdated(changed);
    const { after, task } = changed;
    if (task === "" || this.#dryRun) return;
    try {
      await followTask(this.#session, { id: task, name: after.name }, { onward: false });
    } finally {
      this.addUpdated({ before, after: await getVm(this.#session, after.id), warnings: [] });
    }
  }

  /** False until a VM was changed or made. */
  get hasChanges(): boolean {
    return this.#rows.size > 0;
  }

  addUpdated({ before, after, warnings }: Omit<UpdateResult, "task">): void {
    this.#warnings.push(...warnings);
    const changes = describeChanges(before, after);
    const done = this.#dryRun ? "would be changed" : "changed";
    this.#rows.set(before.name, {
      vm: after,
      result: changes.length === 0 ? "unchanged" : "updated",
      text: changes.length === 0 ? "is so already" : [done, ...changes].join("\n  "),
    });
  }

  addCreated({ vms, warnings }: CreateResult): void {
    this.#warnings.push(...warnings, ...vms.flatMap(listPlannedWarnings));
    for (const vm of vms) this.#rows.set(vm.name, { vm, result: "created", text: this.#dryRun ? "would be created" : "created" });
  }

  /** For `roost apply`, which reports VMs like any other resource. The warnings of all VMs come with the last one. */
  summarize(): { name: string; result: "created" | "updated" | "unchanged"; warnings: string[] }[] {
    return [...this.#rows].map(([name, { result }], i) => ({ name, result, warnings: i === this.#rows.size - 1 ? this.#warnings : [] }));
  }

  async print(names: readonly string[]): Promise<void> {
    const { io, format, json } = this.#session;
    printWarnings(io, this.#warnings);
    const rows = names.flatMap((name) => {
      const row = this.#rows.get(name);
      return row === undefined ? [] : [{ name, ...row }];
    });
    if (format === "json" || format === "yaml")
      return await printValue(
        io,
        format,
        rows.map(({ vm }) => json("Vm")(vm)),
      );
    for (const { name, text } of rows) io.out(`${name}: ${text}\n`);
    const waiting = rows
      .filter(({ vm, text }) => vm.restartPendingFields.length > 0 && text.includes("after a restart"))
      .map(({ vm }) => vm.name);
    if (waiting.length > 0 && !this.#dryRun) io.err(`what waits for a restart takes effect after: roost vm restart ${waiting.join(" ")}\n`);
  }
}

const EDIT_HEADER = `# Change what you want, save, and leave the editor. You see the changes before they are made.
# Leave it as it is to change nothing.
`;

async function editVm(session: Session, name: string): Promise<void> {
  const { io } = session;
  const before = await getVm(session, name);
  if (io.ask === null || io.openDraft === null)
    throw precondition(
      "there is no terminal for an editor",
      `roost vm export ${before.name} > FILE, change the file, then: roost vm apply -f FILE`,
    );
  const draft = await io.openDraft(`${before.name}.yaml`, EDIT_HEADER + (await toYaml(writeDefinition(desiredDefinition(before)))));
  const results = new Results(session, false);
  let isSame = false;
  try {
    const definition = await editUntilValid(session, before, draft, io.ask);
    isSame = definition === null;
    if (definition === null) io.out(`${before.name}: nothing was changed\n`);
    else await results.change(before, definition);
  } finally {
    await results.print([before.name]);
    if (isSame || results.hasChanges) await draft.discard();
    else io.err(`nothing was changed; your text is kept in ${draft.path}\n`);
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
    const answer = (await ask(tried === null ? "Edit it again? [Y/n] " : "Make these changes? [y/N, e: edit again] ")).toLowerCase();
    const isYes = answer === "y" || answer === "yes";
    if (tried !== null && isYes) return tried.definition;
    const isAgain = tried === null ? isYes || answer === "" : answer === "e";
    if (!isAgain || io.signal.aborted) throw new Exit(io.signal.aborted ? EXIT.interrupted : EXIT.failed);
  }
}

/** Null if the text has faults; they are printed, with their lines. */
async function validateDraft(
  session: Session,
  before: Vm__Output,
  path: string,
  text: string,
): Promise<{ definition: DefinitionInput; changes: string[] } | null> {
  try {
    const file = await parseVmFile(path, text);
    const [definition, more] = file.definitions;
    if (definition === undefined || more !== undefined) throw invalid(path, "expected the definition of one VM");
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

async function applyFile(session: Session, { file: path, dryRun = false, yes = false }: ApplyOptions): Promise<void> {
  const { name, text } = await readInput(session, path);
  const file = await parseVmFile(name, text);
  const plan = await planVmChanges(session, file.definitions);
  if (plan.violations.length > 0 || file.faults.length > 0) throw locateViolations(file, name, plan.violations, UNCHANGED_HINT);
  const names = file.definitions.map((definition) => definition.name ?? "");
  if (dryRun) return await plan.results.print(names);
  await confirmDataLoss(session.io, plan.losses, yes);
  await plan.run((results) => results.print(names));
}

interface VmPlan {
  results: Results;
  /** Each field starts with `definitions[INDEX].`. */
  violations: Violation[];
  /** The disks that would be removed. */
  losses: string[];
  /** `report` gets what was done, even if a later VM fails. */
  run: (report: (results: Results) => Promise<void>) => Promise<void>;
}

/** Checks with dry runs how to create the VMs that are missing and change the others. */
export async function planVmChanges(session: Session, wanted: readonly DefinitionInput[]): Promise<VmPlan> {
  const { io, call } = session;
  const present = new Map((await listAllVms(session, {})).map((vm) => [vm.name, vm]));
  const all = wanted.map((definition, index) => ({ definition, index, before: present.get(definition.name ?? "") }));
  const missing = all.filter(({ before }) => before === undefined);
  const there = all.flatMap(({ before, ...one }) => (before === undefined ? [] : [{ ...one, before }]));
  const create = async (dryRun: boolean): Promise<CreateResult> => {
    if (missing.length === 0) return { vms: [], warnings: [] };
    const request = { definitions: missing.map(({ definition }) => definition), dryRun, requestId: dryRun ? "" : io.newId() };
    return await call("VmService", "CreateVm", request);
  };

  const errors: Violation[] = [];
  const planned = new Results(session, true);
  const tryEach = async (indexes: readonly number[], run: () => Promise<void>): Promise<void> => {
    await run().catch((error: unknown) => {
      const violations = getViolations(error);
      if (violations === null) throw error;
      for (const violation of violations) {
        const { index, field } = splitField(violation.field);
        errors.push({ field: `definitions[${indexes[index] ?? 0}].${field}`, message: violation.message });
      }
    });
  };
  await tryEach(
    missing.map(({ index }) => index),
    async () => planned.addCreated(await create(true)),
  );
  const losses: string[] = [];
  for (const { definition, index, before } of there)
    await tryEach([index], async () => {
      const changed = await updateVm(session, before, definition, true);
      planned.addUpdated(changed);
      losses.push(...describeRemovedDisks(before, desiredDefinition(changed.after)));
    });

  const run: VmPlan["run"] = async (report) => {
    const done = new Results(session, false);
    try {
      done.addCreated(await create(false));
      const definitions = new Map(there.map(({ before, definition }) => [before.id, definition]));
      await forEachRow(
        io,
        there.map(({ before }) => before),
        async (before) => await done.change(before, definitions.get(before.id) ?? {}),
      );
    } finally {
      await report(done);
    }
  };
  return { results: planned, violations: errors, losses, run };
}
