/** `roost vm create`. Reports all errors in a file at once, with line numbers, whether the CLI or the cluster found them. */
import { Option } from "commander";
import { type DefinitionInput, readDefinition } from "../../../model/vm/definition-format.ts";
import { invalid, RoostError, throwIfInvalid, type Violation } from "../../../base/errors.ts";
import { formatCount } from "../../../base/text/words.ts";
import { validateGuestPassword } from "../../../model/vm/cloud-init.ts";
import { formatMib } from "../../../base/units.ts";
import type { CreateVmResponse__Output, Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { formatVmStatus, listPlannedWarnings } from "../../output/vm-status.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import type { RoostCommand } from "../../command.ts";
import { readNewPassword } from "../../input/secrets.ts";
import { DEFINITION_OPTIONS, definitionFromFlags, overridesFromFlags, type NewVmOptions } from "./create-options.ts";
import { formatFields, formatTable } from "../../output/format.ts";
import { forEachRow, type Session } from "../../client/session.ts";
import { type DefinitionFile, type FilePosition, parseVmFile, splitField } from "../../input/definition-file.ts";
import type { OptionValues } from "../../../base/text/option-values.ts";
import { listNumberedNames } from "../../../model/vm/numbered-names.ts";
import { formatEstimate } from "../../../model/pricing/format.ts";
import { formatCpuCount } from "../../../model/vm/cpu-share.ts";
import { encodeUserData } from "../../../model/vm/encode-user-data.ts";
import { findVm } from "./select.ts";
import { printNote, printWarnings } from "../../io.ts";
import { readInput, readInputBytes, readManifestInput } from "../../input/files.ts";

const OPTIONS = [
  ["--template <template>", "Template to create the VM from; other options override it, and `--network` replaces all its NICs"],
  ["--from-snapshot <vm/name>", "Snapshot to create the VM from, as VM/NAME or an ID"],
  ["--count <n>", "Create this many VMs, named NAME-1, NAME-2 and so on"],
  ["-f, --file <file>", "YAML, JSON or an OpenNebula template; - reads standard input"],
  ["--node <node>", "Start on this node; the VM can still migrate or fail over later"],
  ["--force", "With --node, override `prefer` policies"],
  ["--stopped", "Create the VM without starting it"],
  ["--hold", "Keep the VM pending until you run `roost vm start`"],
  ["--dry-run", "Validate the VM and show where it would run, without creating it"],
  ["-w, --wait", "Wait until the VM is running, then show how to log in"],
] as const;

export interface CreateOptions extends NewVmOptions, OptionValues<typeof OPTIONS> {
  /** Set by `roost vm clone`. */
  fromVm?: string;
  sshKey?: string[];
  password?: string | true;
  userData?: string;
}

const HINT = "nothing was created; see `roost help vm-file` for a complete example";

export function addCreateCommand(vm: RoostCommand): void {
  const create = vm
    .command("create [name]")
    .description(
      "Create and start a VM from an image, a template, a snapshot or an ISO, or create VMs from a file of definitions (see `roost help vm-file`).",
    );
  for (const [heading, options] of Object.entries(DEFINITION_OPTIONS)) create.optionsGroup(`${heading} options:`).addOptions(options);
  create
    .option("--ssh-key <file...>", "Files with SSH public keys to authorize")
    .option(
      "--password [password]",
      "Console login password (only a hash is stored); omit the value to enter it at a prompt or read it from standard input",
    )
    .option("--user-data <file>", "File with user data, such as cloud-config or Ignition; - reads standard input")
    .optionsGroup("Options:")
    .addOptions(OPTIONS)
    .addHelpText(
      "after",
      `
Examples:
  roost vm create web1 --image debian-13 --ssh-key ~/.ssh/id_ed25519.pub --wait
  roost vm create db1 --image debian-13 --user ann --password --ip 10.200.0.50
  roost vm create web --template web --count 50
  roost vm create win1 --os windows --cdrom win11`,
    )
    .sessionAction((session, name: string | undefined, options: CreateOptions) => createVms(session, name, options));
}

/** @param vmName the VM that the flags describe; undefined if the definitions come from a file */
export async function createVms(session: Session, vmName: string | undefined, options: CreateOptions): Promise<void> {
  const { io, call, client } = session;
  const { name, file } = vmName === undefined ? await loadDefinitions(session, options) : await fromOptions(session, vmName, options);
  const context = await readContextFlags(session, options);
  const explain = (violations: Violation[]): RoostError =>
    vmName === undefined ? locateViolations(file, name, violations, HINT) : mergeFlagViolations(file, violations);
  const { node, hold, stopped, force, template, fromSnapshot, fromVm } = options;
  const definitions = file.definitions.map((definition) => withContext(definition, context));
  const request = { definitions, node, hold, stopped, force, template, fromSnapshot, fromVm };
  const create = (dryRun: boolean): ReturnType<typeof client.call<"VmService", "CreateVm">> =>
    call("VmService", "CreateVm", { ...request, dryRun });

  if (file.faults.length > 0) {
    // Have the cluster validate whatever did parse, so that the user can fix everything in one pass.
    const more = await create(true).then(
      () => [],
      (error: unknown) => getViolations(error) ?? [],
    );
    throw explain(more);
  }
  // With `--dry-run`, the session turns this call into a dry run.
  const answer = await create(false).catch((error: unknown) => {
    const violations = getViolations(error);
    throw violations === null ? error : explain(violations);
  });
  if (options.dryRun === true) {
    if (session.isStructured) return session.print(answer.vms.map(session.json("Vm")));
    io.out(planTable(answer.vms));
    if (answer.cost !== null) io.out(`${formatEstimate(answer.cost)}\n`);
    for (const vm of answer.vms) {
      if (vm.pendingReasons.length > 0)
        printNote(io, "warning", `${vm.name} would stay pending: ${vm.pendingReasons.map(({ detail }) => detail).join("; ")}`);
      printWarnings(io, listPlannedWarnings(vm));
    }
    printWarnings(io, [...answer.warnings, ...answer.skippedChecks]);
    io.err(`Dry run: ${formatCount(answer.vms.length, "VM")} would be created.\n`);
    return;
  }
  printWarnings(io, answer.warnings);
  const taskOf = new Map(answer.vms.map((vm, i) => [vm.id, answer.tasks[i] ?? ""]));
  if (!session.isStructured) {
    for (const vm of answer.vms) {
      const task = taskOf.get(vm.id) ?? "";
      io.out(`${vm.name}: created (ID ${vm.id}${task === "" ? "" : `, task ${task}`})\n`);
    }
  }
  // A held or stopped VM has no start to wait for.
  const isCopied = Boolean(fromSnapshot || fromVm);
  const waits = options.wait === true && (isCopied || (hold !== true && stopped !== true));
  let vms = answer.vms;
  try {
    if (waits) await followStarts(session, answer);
  } finally {
    // A clone whose copy has failed is gone.
    if (waits) vms = (await Promise.all(vms.map(({ id }) => findVm(session, id)))).filter((vm) => vm !== null);
    if (session.isStructured) await session.print(vms.map(session.json("Vm")));
    else if (waits) for (const vm of vms) io.out(`${vm.name}: ${formatVmStatus(vm)}\n${formatLoginHelp(vm)}`);
  }
}

/** Waits for newly created VMs to start. */
export function followStarts(session: Session, { vms, tasks }: Pick<CreateVmResponse__Output, "vms" | "tasks">): Promise<void> {
  const starts = vms.map(({ name }, i) => ({ name, id: tasks[i] ?? "" })).filter(({ id }) => id !== "");
  return forEachRow(session.io, starts, (task) => followTask(session, task, { onward: true }));
}

function formatLoginHelp({ name, state, addresses, definition, instance }: Vm__Output): string {
  if (state !== "running" || definition === null) return "";
  // A cloud VM has no console, and is reachable only through its virtual network.
  if (instance !== null && (addresses.length === 0 || definition.context === null)) return "";
  const { context, disks } = definition;
  const user = context?.user ? `as ${context.user}` : "as the image's default user";
  // Cloud images disable SSH password authentication, so a password only works on the console.
  const logins = [
    ...(context !== null && (context.sshKeys.length > 0 || context.password === "") ? [`roost vm ssh ${name}`] : []),
    ...(context?.password ? [`roost vm console ${name} (${user}, with your password)`] : []),
  ];
  const fallback = `roost vm ${disks.some(({ device }) => device === "cdrom") ? "vnc" : "console"} ${name}`;
  const fields = formatFields([
    ["Address", addresses.map(({ ip }) => ip).join(", ")],
    ["Log in", logins[0] ?? fallback],
    ["Or", logins[1] ?? ""],
  ]);
  return fields.replaceAll(/^(?=.)/gm, "  ");
}

interface Definitions {
  /** For messages. */
  name: string;
  file: DefinitionFile<DefinitionInput>;
}

async function loadDefinitions(session: Session, options: CreateOptions): Promise<Definitions> {
  const { file } = options;
  if (file === undefined)
    throw invalid("", "expected a VM name, or a file with `-f`", "put the name before the flags: `roost vm create NAME --image IMAGE`");
  const conflict = Object.values(DEFINITION_OPTIONS)
    .flat()
    .map(([flags]) => new Option(flags))
    .find((option) => option.attributeName() in options);
  if (conflict !== undefined) throw invalid(conflict.long ?? "", "cannot be combined with `--file`", "set it in the file instead");
  if (options.count !== undefined) throw invalid("--count", "cannot be combined with `--file`");
  const { name, text } = await readManifestInput(session, file);
  return { name, file: await parseVmFile(session, name, text) };
}

async function fromOptions(session: Session, name: string, options: CreateOptions): Promise<Definitions> {
  if (options.file !== undefined) throw invalid("", "a VM name cannot be combined with `--file`", "set the name in the file");
  const inherits = (options.template ?? options.fromSnapshot ?? options.fromVm) !== undefined;
  const { input, violations } = readDefinition(
    inherits ? overridesFromFlags(name, options) : await definitionFromFlags(session, name, options),
  );
  const names = listNumberedNames(name, options.count, { "--ip": options.ip, "--smbios-uuid": options.smbiosUuid });
  return {
    name,
    file: {
      definitions: names.map((one) => ({ ...input, name: one })),
      faults: violations.map((violation) => ({ index: 0, ...violation })),
      locate: () => ({ text: name, line: 0, column: 0 }),
    },
  };
}

/** Reads the public keys in these files. Anything else, such as a private key, is rejected before it leaves this machine. */
export async function readKeys(session: Session, paths: readonly string[]): Promise<string[]> {
  const files = await Promise.all(paths.map((path) => readInput(session, path, "create a key with `ssh-keygen -t ed25519`")));
  const { parseSshKeyFile } = await import("../../../base/crypto/ssh-public-key.ts");
  return files.flatMap(({ name, text }) => parseSshKeyFile(name, text));
}

type ContextFlags = Pick<NonNullable<DefinitionInput["context"]>, "sshKeys" | "password" | "userData">;

async function readContextFlags(session: Session, { file, sshKey = [], password, userData }: CreateOptions): Promise<ContextFlags> {
  const stdinReaders = [file, userData, ...sshKey, password === true && session.io.askSecret === null ? "-" : ""].filter(
    (path) => path === "-",
  );
  if (stdinReaders.length > 1) throw invalid("", "only one option can read standard input", "use files for the other options");
  return {
    ...(sshKey.length === 0 ? {} : { sshKeys: await readKeys(session, sshKey) }),
    ...(userData === undefined ? {} : { userData: encodeUserData(await readInputBytes(session.io, userData)) }),
    ...(password === undefined ? {} : { password: await hashPassword(session, password) }),
  };
}

/** Hashed here rather than by the API, so that the password never leaves this machine. */
async function hashPassword({ io }: Session, given: string | true): Promise<string> {
  const password = given === true ? await readNewPassword(io, "Password for the guest user: ") : given;
  throwIfInvalid(validateGuestPassword(password));
  const { sha512Crypt } = await import("../../../base/crypto/sha512-crypt.ts");
  return sha512Crypt(password);
}

/** SSH keys are added to those in the definition; the other flags override it. */
function withContext(definition: DefinitionInput, flags: ContextFlags): DefinitionInput {
  if (Object.keys(flags).length === 0) return definition;
  const sshKeys = [...(definition.context?.sshKeys ?? []), ...(flags.sshKeys ?? [])];
  return { ...definition, context: { ...definition.context, ...flags, sshKeys } };
}

export function getViolations(error: unknown): Violation[] | null {
  return error instanceof RoostError && error.fault.kind === "invalid" ? error.fault.violations : null;
}

/** Merges the file's own errors with the cluster's, in file order and without duplicates. */
export function locateViolations<T>(file: DefinitionFile<T>, name: string, fromCluster: Violation[], hint: string): RoostError {
  const own = new Set(file.faults.map(({ index, field }) => `${index} ${normalizeField(field)}`));
  const all: { place: FilePosition; field: string; message: string }[] = [];
  const add = (index: number, field: string, message: string): void => void all.push({ place: file.locate(index, field), field, message });
  for (const { index, field, message } of file.faults) add(index, field, message);
  for (const violation of fromCluster) {
    const { index, field } = splitField(violation.field);
    // Errors about the request as a whole have no line number.
    if (index >= file.definitions.length || violation.field === "node" || violation.field === "") {
      all.push({ place: { text: name, line: 0, column: 0 }, field: violation.field, message: violation.message });
    } else if (!own.has(`${index} ${normalizeField(field)}`)) {
      add(index, field, violation.message);
    }
  }
  all.sort((a, b) => (a.place.file ?? 0) - (b.place.file ?? 0) || a.place.line - b.place.line || a.place.column - b.place.column);
  const violations = all.map(({ place, field, message }) => ({
    field: place.text,
    message: field === "" ? message : `${field}: ${message}`,
  }));
  return new RoostError({ kind: "invalid", violations }, hint);
}

/** For a VM defined by flags. The fields stay as they are, so that `printError` can name the flags. */
function mergeFlagViolations(file: DefinitionFile<DefinitionInput>, fromCluster: Violation[]): RoostError {
  const own = new Set(file.faults.map(({ field }) => normalizeField(field)));
  // With `--count`, every VM has the same errors.
  const unique = new Map(
    fromCluster.map(({ field, message }) => [`${splitField(field).field} ${message}`, { field: splitField(field).field, message }]),
  );
  const all = [...file.faults, ...[...unique.values()].filter(({ field }) => !own.has(normalizeField(field)))];
  // Every disk after the first is a CD.
  const violations = all.map(({ field, message }) => ({ field: /^disks\[[1-9]/.test(field) ? "--cdrom" : field, message }));
  return new RoostError({ kind: "invalid", violations }, "nothing was created");
}

/** Strips the unit, so that `memory`, `memoryMib` and `memory_mib` compare equal. */
function normalizeField(field: string): string {
  return field.replace(/(?:Mib|_mib)$/, "").replace(/(?:Bytes|_bytes)$/, "");
}

/** The table that a dry run prints. */
function planTable(vms: Vm__Output[]): string {
  return formatTable(
    ["NAME", "CPUS", "MEMORY", "DISKS", "NICS", "NODE"],
    vms.map((vm) => [
      vm.name,
      formatCpuCount(vm.definition),
      formatMib(vm.definition?.memoryMib ?? 0),
      String(vm.definition?.disks.length ?? 0),
      String(vm.definition?.nics.length ?? 0),
      vm.node === "" ? "-" : vm.node,
    ]),
    ["CPUS", "MEMORY", "DISKS", "NICS"],
  );
}

/** `roost vm clone`. */
export function addCloneCommand(vm: RoostCommand): void {
  vm.command("clone <vm>")
    .description("Copy a running or stopped VM. The clone gets its own MAC addresses, IP addresses, hostname and instance ID.")
    .requiredOption("--name <name>", "Name of the clone")
    .option("--start", "Start the clone once its disks are copied")
    .option("--pool <pool>", "Pool for the clone's disks (default: the pools of the original)")
    .option("--vdc <vdc>", "Virtual datacenter (tenant) that owns the clone (default: that of the original)")
    .option(...WAIT)
    .addHelpText("after", "\nExample:\n  roost vm clone web1 --name web2 --start --wait")
    .sessionAction((session, source: string, { name, start = false, ...options }: CreateOptions & { name: string; start?: boolean }) =>
      createVms(session, name, { ...options, fromVm: source, stopped: !start }),
    );
}
