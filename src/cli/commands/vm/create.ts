/** roost vm create: shows every fault of a file with its line, both those of the file itself and those that the cluster finds. */
import { type DefinitionInput, readDefinition } from "../../../model/vm/definition-format.ts";
import { invalid, notFound, RoostError, type Violation } from "../../../base/errors.ts";
import { parseKeyLines } from "../../../base/crypto/authorized-keys.ts";
import { formatMib } from "../../../base/units.ts";
import type { Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { formatVmStatus, listPlannedWarnings } from "../../output/vm-status.ts";
import { colorize } from "../../io.ts";
import { followTask } from "../../client/follow-task.ts";
import { definitionFromFlags, type NewVmOptions } from "./create-options.ts";
import { printValue } from "../../output/format.ts";
import { forEachItem, type Session } from "../../client/session.ts";
import { type DefinitionFile, type FilePosition, parseVmFile, splitField } from "../../input/definition-file.ts";
import { formatTable } from "../../output/table.ts";

export interface CreateOptions extends NewVmOptions {
  file?: string;
  node?: string;
  hold?: boolean;
  stopped?: boolean;
  dryRun?: boolean;
  plan?: boolean;
  wait?: boolean;
  force?: boolean;
  sshKey?: string[];
}

const HINT = "nothing was created; roost help vm-file shows a whole definition";

/** @param vmName of the VM that the options describe; undefined: a file has all definitions */
export async function createVms(session: Session, vmName: string | undefined, options: CreateOptions): Promise<void> {
  const { io, call, client } = session;
  const { name, file } = vmName === undefined ? await loadDefinitions(session, options) : await fromOptions(session, vmName, options);
  const keys = await readKeys(session, options.sshKey ?? []);
  const request = {
    definitions: file.definitions.map((definition) => withKeys(definition, keys)),
    node: options.node ?? "",
    hold: options.hold ?? false,
    stopped: options.stopped ?? false,
    force: options.force ?? false,
    requestId: io.newId(),
  };
  const create = (dryRun: boolean): ReturnType<typeof client.call<"VmService", "CreateVm">> =>
    call("VmService", "CreateVm", { ...request, dryRun });

  if (file.faults.length > 0) {
    // What could be read is checked by the cluster too, so that one look at the file is enough.
    const more = await create(true).then(
      () => [],
      (error: unknown) => getViolations(error) ?? [],
    );
    throw locateViolations(file, name, more, HINT);
  }
  const answer = await create(false).catch((error: unknown) => {
    const violations = getViolations(error);
    throw violations === null ? error : locateViolations(file, name, violations, HINT);
  });
  const structured = session.format === "json" || session.format === "yaml" ? session.format : null;
  if (options.dryRun === true) {
    if (structured !== null) return printValue(io, structured, answer.vms.map(session.json("Vm")));
    io.out(planTable(answer.vms));
    const warning = colorize(io, "yellow", "warning:", "err");
    for (const vm of answer.vms) {
      if (vm.pendingReasons.length > 0)
        io.err(`${warning} ${vm.name} would wait: ${vm.pendingReasons.map(({ detail }) => detail).join("; ")}\n`);
      for (const text of listPlannedWarnings(vm)) io.err(`${warning} ${text}\n`);
    }
    for (const text of [...answer.warnings, ...answer.skippedChecks]) io.err(`${warning} ${text}\n`);
    io.err(`${answer.vms.length === 1 ? "1 VM" : `${answer.vms.length} VMs`} would be created; nothing was\n`);
    return;
  }
  for (const text of answer.warnings) io.err(`${colorize(io, "yellow", "warning:", "err")} ${text}\n`);
  const taskOf = new Map(answer.vms.map((vm, i) => [vm.id, answer.tasks[i] ?? ""]));
  if (structured === null) {
    for (const vm of answer.vms) {
      const task = taskOf.get(vm.id) ?? "";
      io.out(`${vm.name}: created, ${vm.id}${task === "" ? "" : `, task ${task}`}\n`);
    }
  }
  // A VM that is held or stays off has no goal to wait for.
  const waits = options.wait === true && options.hold !== true && options.stopped !== true;
  let vms = answer.vms;
  try {
    if (waits)
      await forEachItem(
        io,
        vms.map((vm) => vm.name),
        async (name) => {
          const task = taskOf.get(vms.find((vm) => vm.name === name)?.id ?? "") ?? "";
          if (task !== "") await followTask(session, { id: task, name }, { onward: true });
        },
      );
  } finally {
    if (waits) vms = await Promise.all(vms.map(async (vm) => (await call("VmService", "GetVm", { vm: vm.id })).vm ?? vm));
    if (structured !== null) await printValue(io, structured, vms.map(session.json("Vm")));
    else if (waits) for (const vm of vms) io.out(`${vm.name}: ${formatVmStatus(vm)}\n`);
  }
}

interface Definitions {
  /** For messages. */
  name: string;
  file: DefinitionFile<DefinitionInput>;
}

async function loadDefinitions(session: Session, options: CreateOptions): Promise<Definitions> {
  const {
    file,
    node: _node,
    hold: _hold,
    stopped: _stopped,
    plan: _plan,
    dryRun: _dryRun,
    wait: _wait,
    force: _force,
    sshKey: _key,
    ...ofOne
  } = options;
  if (file === undefined)
    throw invalid("", "expected a file (-f), or the name of a VM and --image", "the name comes first: roost vm create NAME --image IMAGE");
  const [first] = Object.keys(ofOne);
  if (first !== undefined)
    throw invalid(
      "",
      `--${first.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)} is for a VM without a file`,
      "write it into the file",
    );
  const { name, text } = await readInput(session, file);
  return { name, file: await parseVmFile(name, text) };
}

async function fromOptions(session: Session, name: string, options: CreateOptions): Promise<Definitions> {
  if (options.file !== undefined) throw invalid("", "expected either a file or the name of a VM", "the file has the names of its VMs");
  const { input, violations } = readDefinition(await definitionFromFlags(session, name, options));
  return {
    name,
    file: {
      definitions: [input],
      faults: violations.map((violation) => ({ index: 0, ...violation })),
      locate: () => ({ text: name, line: 0, column: 0 }),
    },
  };
}

/** All public keys in these files. Any other file, such as a private key, does not leave this machine. */
export async function readKeys(session: Session, paths: readonly string[]): Promise<string[]> {
  const files = await Promise.all(paths.map((path) => readInput(session, path, "if you have no key yet: ssh-keygen -t ed25519")));
  return files.flatMap(({ name, text }) => {
    const keys = parseKeyLines(text);
    if (keys.length === 0 || !keys.every((key) => /^(ssh|ecdsa|sk)-/.test(key)))
      throw invalid(name, "expected a public key, as ~/.ssh/id_ed25519.pub has it");
    return keys;
  });
}

/** The guests learn the keys at their first boot. */
function withKeys(definition: DefinitionInput, keys: readonly string[]): DefinitionInput {
  if (keys.length === 0) return definition;
  return { ...definition, context: { ...definition.context, sshKeys: [...(definition.context?.sshKeys ?? []), ...keys] } };
}

/** A file's text, or standard input's for `-`, with the name for messages. */
export async function readInput(
  session: Session,
  path: string,
  ifMissing = "use - to read standard input",
): Promise<{ name: string; text: string }> {
  if (path === "-") return { name: "stdin", text: await session.io.readStdin() };
  try {
    return { name: path, text: await session.io.readFile(path) };
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code;
    if (code === "ENOENT") throw notFound("file", path, ifMissing);
    throw new RoostError({ kind: "internal", reason: `cannot read ${path}: ${code ?? String(error)}` });
  }
}

export function getViolations(error: unknown): Violation[] | null {
  return error instanceof RoostError && error.fault.kind === "invalid" ? error.fault.violations : null;
}

/** All faults in the order of the file; what the file itself got wrong is not said twice. */
export function locateViolations<T>(file: DefinitionFile<T>, name: string, fromCluster: Violation[], hint: string): RoostError {
  const own = new Set(file.faults.map(({ index, field }) => `${index} ${normalizeField(field)}`));
  const all: { place: FilePosition; field: string; message: string }[] = [];
  const add = (index: number, field: string, message: string): void => void all.push({ place: file.locate(index, field), field, message });
  for (const { index, field, message } of file.faults) add(index, field, message);
  for (const violation of fromCluster) {
    const { index, field } = splitField(violation.field);
    // Faults about the request as a whole (`node`, `definitions`) belong to no line.
    if (index >= file.definitions.length || violation.field === "node" || violation.field === "") {
      all.push({ place: { text: name, line: 0, column: 0 }, field: violation.field, message: violation.message });
    } else if (!own.has(`${index} ${normalizeField(field)}`)) {
      add(index, field, violation.message);
    }
  }
  all.sort((a, b) => a.place.line - b.place.line || a.place.column - b.place.column);
  const violations = all.map(({ place, field, message }) => ({
    field: place.text,
    message: field === "" ? message : `${field}: ${message}`,
  }));
  return new RoostError({ kind: "invalid", violations }, hint);
}

/** `memory` for memoryMib and memory_mib: the same thing in another spelling has the same faults. */
function normalizeField(field: string): string {
  return field.replace(/(?:Mib|_mib)$/, "").replace(/(?:Bytes|_bytes)$/, "");
}

/** The plan of a create for people. */
function planTable(vms: Vm__Output[]): string {
  return formatTable(
    ["NAME", "CPUS", "MEMORY", "DISKS", "NICS", "NODE"],
    vms.map((vm) => [
      vm.name,
      String(vm.definition?.cpus ?? 0),
      formatMib(vm.definition?.memoryMib ?? 0),
      String(vm.definition?.disks.length ?? 0),
      String(vm.definition?.nics.length ?? 0),
      vm.node === "" ? "-" : vm.node,
    ]),
    ["CPUS", "MEMORY", "DISKS", "NICS"],
  );
}
