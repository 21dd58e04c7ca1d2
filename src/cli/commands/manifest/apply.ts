/** roost apply and roost export: manifests with any mix of resource kinds and VMs (docs/how-to/automation.md#manifests). */
import { Option } from "commander";
import { asRoostError, invalid, type Violation } from "../../../base/errors.ts";
import type { ProtectionLoss } from "../../../base/rpc/protection-losses.ts";
import { findKind } from "../../../model/resources.ts";
import { WAIT } from "../../client/follow-task.ts";
import { type Session, withSession } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { YES } from "../../input/confirm.ts";
import { type Io, isDryRun, printWarnings } from "../../io.ts";
import { isHumanFormat, printValue } from "../../output/format.ts";
import { locateViolations } from "../vm/create.ts";
import { collectLosses, confirmManifest } from "../vm/update.ts";
import { findDuplicates, getKindName, type Indexed, readManifestFiles } from "./documents.ts";
import { exportManifest } from "./export.ts";
import { type Outcome, type Plan, type PlanOptions, planStage, toOutcome } from "./plan.ts";
import { planPruning } from "./prune.ts";
import { Renames } from "./renames.ts";
import { splitIntoStages } from "./stages.ts";

interface ApplyOptions {
  file: string[];
  yes?: boolean;
  wait?: boolean;
  exitCode?: boolean;
  prune?: boolean;
  selector?: string[];
  vdc?: string;
}

export function addManifestCommands(program: RoostCommand, io: Io): void {
  program
    .command("apply")
    .description("Create or update the resources and VMs in a manifest (see `roost help manifest`).")
    .requiredOption("-f, --file <file...>", "YAML or JSON files, or directories of them; - reads standard input")
    .option("--dry-run", "Show what would change without changing it")
    .addOption(new Option("--exit-code", `Do a dry run, and exit with ${EXIT.drift} if anything would change`).implies({ dryRun: true }))
    .option("--prune", "Move the VMs that -l selects, but that are not in the manifest, to the trash")
    .option("-l, --selector <key=value...>", "With --prune, the labels of the VMs that belong to the manifest")
    .option("--vdc <vdc>", "With --prune, select the VMs of this vdc, or * for all")
    .option(...YES)
    .option(...WAIT)
    .addHelpText("after", "\nExamples:\n  roost apply -f cluster/ --dry-run\n  roost apply -f cluster/ --prune -l managed-by=git --yes\n")
    .action((options: ApplyOptions, command: RoostCommand) =>
      // The manifest may contain secrets.
      withSession(io, command, (session) => apply(session, options), { votersOnly: true }),
    );
  program
    .command("export [kind...]")
    .description("Print the cluster's resources and VMs as a manifest, without secrets or disk contents.")
    .sessionAction((session, kinds: string[]) => exportManifest(session, kinds));
}

async function apply(session: Session, options: ApplyOptions): Promise<void> {
  const { file: paths, yes = false, wait = false, exitCode = false, prune = false, selector, vdc } = options;
  if (prune && selector === undefined)
    throw invalid("--prune", "requires `-l KEY=VALUE`, the labels of the VMs that belong to the manifest");
  if (!prune && (selector ?? vdc) !== undefined) throw invalid(selector === undefined ? "--vdc" : "--selector", "requires `--prune`");
  const { io } = session;
  const file = await readManifestFiles(session, paths);
  const outcomes: Outcome[] = [];
  const check = (violations: Violation[]): void => {
    const hint =
      outcomes.length === 0 ? "nothing was changed" : "the documents listed above were applied; fix the rest and apply the file again";
    if (violations.length > 0 || file.faults.length > 0) throw locateViolations(file, paths.join(", "), violations, hint);
  };
  const renames = new Renames(session);
  const documents = await renames.follow(file.definitions.map((document, index) => ({ ...document, index })));
  check(findDuplicates(documents));

  const stages = splitIntoStages(documents);
  const protectionLosses: ProtectionLoss[] = [];
  const planning = collectLosses(session, protectionLosses);
  const planOptions = { wait, listVms: renames.listVms };
  const plans = await planAhead(planning, stages, planOptions);
  check(plans.flatMap(({ violations }) => violations));
  const pruning = selector === undefined ? null : await planPruning(session, documents, { selector, vdc });
  const losses = plans.flatMap((plan) => plan.losses);
  try {
    if (isDryRun(io)) {
      for (const stage of stages.slice(plans.length)) plans.push(await previewStage(planning, stage, planOptions));
      printWarnings(
        io,
        plans.flatMap((plan) => plan.losses),
      );
      outcomes.push(...plans.flatMap((plan) => plan.outcomes), ...(pruning?.outcomes ?? []));
      if (exitCode && outcomes.some(({ result }) => result !== "unchanged")) throw new Exit(EXIT.drift);
      return;
    }
    await confirmManifest(io, { losses: [...losses, ...(pruning?.losses ?? [])], protectionLosses: protectionLosses.splice(0) }, yes);
    // The earlier stages may change them, as a rename does.
    renames.forgetVms();
    for (const [i, stage] of stages.entries()) {
      const plan = plans[i] ?? (await planStage(planning, stage, planOptions));
      check(plan.violations);
      if (i >= plans.length) await confirmManifest(io, { losses: plan.losses, protectionLosses: protectionLosses.splice(0) }, yes);
      await plan.run((outcome) => outcomes.push(outcome));
    }
    await pruning?.run((outcome) => outcomes.push(outcome));
  } finally {
    await printOutcomes(session, outcomes);
  }
}

/** Plans the stages up to the first that changes something a later one may refer to. An error in the rest may go away once that is applied. */
async function planAhead(session: Session, stages: readonly Indexed[][], options: PlanOptions): Promise<Plan[]> {
  const plans: Plan[] = [];
  for (const stage of stages) {
    const plan = await planStage(session, stage, options);
    plans.push(plan);
    if (plan.outcomes.some(({ kind, result }) => result !== "unchanged" && findKind(kind)?.scope !== "cluster")) break;
  }
  return plans;
}

/** For a stage that may depend on earlier changes. It shows what can be known now, and leaves the rest unchecked. */
async function previewStage(session: Session, stage: readonly Indexed[], options: PlanOptions): Promise<Plan> {
  const plan = await planStage(session, stage, options).catch((error: unknown): Plan => {
    if (["unavailable", "timeout", "internal"].includes(asRoostError(error).fault.kind)) throw error;
    return { outcomes: [], violations: [], losses: [], run: async () => {} };
  });
  const known = new Map(plan.outcomes.map((outcome) => [`${outcome.kind} ${outcome.name}`, outcome]));
  return { ...plan, outcomes: stage.map((one) => known.get(`${getKindName(one)} ${one.input.name}`) ?? toOutcome(one, "unchecked")) };
}

async function printOutcomes({ io, format }: Session, outcomes: readonly Outcome[]): Promise<void> {
  if (!isHumanFormat(format)) return await printValue(io, format, outcomes);
  for (const { kind, name, result, changes = [], warnings } of outcomes) {
    const done = result === "pruned" ? "moved to the trash" : result;
    const text = isDryRun(io) && result !== "unchanged" ? `would be ${done}` : done;
    io.out(`${kind} ${name}: ${result === "unchecked" ? "not checked, because it may depend on the changes above" : text}\n`);
    for (const change of changes) io.out(`  ${change}\n`);
    printWarnings(io, warnings);
  }
}
