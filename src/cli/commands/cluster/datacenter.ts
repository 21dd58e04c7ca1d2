/** roost datacenter list, and roost vm list --all-datacenters. Each datacenter is printed as soon as it responds. */
import { asRoostError, precondition } from "../../../base/errors.ts";
import { sanitize } from "../../../base/text/sanitize.ts";
import { formatBytes } from "../../../base/units.ts";
import type { Datacenter__Output as Datacenter, DatacenterRef__Output, DatacenterVm__Output } from "../../../gen/roost/v1/datacenter.ts";
import { formatVmState } from "../../../model/vm/lifecycle.ts";
import { findDatacenter, findDatacenterContext, listDatacenters, withDatacenter } from "../../client/datacenter.ts";
import { type Session, getCallLimits } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { statePainter } from "../../io.ts";
import type { Column } from "../../output/format.ts";
import { confirmFingerprint, LOGIN_OPTIONS, logIn, type LoginFlags } from "../access/login.ts";

/** How long another datacenter may take to respond. */
const TIMEOUT_MS = 5_000;

const colorHealth = statePainter({ ok: "green", warning: "yellow", error: "red", unknown: "yellow" });

const VM_COLUMNS: Column<DatacenterVm__Output>[] = [
  { header: "NAME", cell: ({ name, instanceOf }) => (instanceOf === "" ? name : `${instanceOf} (${name})`) },
  { header: "STATE", cell: ({ state }) => formatVmState(state) },
  { header: "NODE", cell: ({ node }) => node },
  { header: "VDC", cell: ({ vdc }) => vdc },
  { header: "IP", cell: ({ ip }) => ip },
  { header: "CPUS", cell: ({ cpus }) => String(cpus), right: true },
  { header: "MEMORY", cell: ({ memoryMib }) => formatBytes(memoryMib * 2 ** 20), right: true },
];

export function addDatacenterCommands(program: RoostCommand): void {
  const datacenter = program
    .command("datacenter")
    .description("List the other roost clusters that this one knows, and log in to them. See `roost docs datacenters`.");
  datacenter
    .command("list")
    .description("List datacenters and their health")
    .addHelpText(
      "after",
      `
The exit code is 5 if the state of a datacenter is unknown.

Examples:
  roost datacenter list
  roost vm list --all-datacenters
`,
    )
    .sessionAction(printDatacenters);
  datacenter
    .command("login <datacenter>")
    .summary("Log in to another datacenter")
    .description("Log in to another datacenter with your account there. This saves a context with its name.")
    .addOptions(LOGIN_OPTIONS)
    .addHelpText("after", "\nExamples:\n  roost datacenter login west --user ann\n  roost --context west vm stop db1\n")
    .sessionAction(logInToDatacenter);
}

async function logInToDatacenter(session: Session, name: string, flags: LoginFlags): Promise<void> {
  const ref = await findDatacenter(session, name);
  if (ref.local) throw precondition("own-datacenter", `${name} is this cluster`, "log in with `roost login`");
  const known = await findDatacenterContext(session.io, ref);
  if (known?.cert !== undefined)
    throw precondition(
      "context-has-certificate",
      `your context ${name} has a certificate, and needs no login`,
      `to replace it, first run \`roost context delete ${name}\``,
    );
  const { fetchPinnedCa } = await import("../../../base/rpc/pinned-ca.ts");
  const ca = await fetchPinnedCa(ref, TIMEOUT_MS);
  // This cluster alone must not decide who gets the password.
  if (known === null || flags.fingerprint !== undefined) await confirmFingerprint(session.io, name, ref.caFingerprint, flags.fingerprint);
  await logIn(session.io, { endpoints: ref.endpoints, ca, datacenter: name }, flags);
}

async function printDatacenters(session: Session): Promise<void> {
  const { io, isStructured } = session;
  const refs = await listDatacenters(session);
  // The widths are fixed in advance, because a row cannot wait for the ones below it.
  const width = Math.max("NAME".length, ...refs.map(({ name }) => name.length));
  const printRow = (name: string, health: string, nodes: string, vms: string, problems: string): void => {
    const status = colorHealth(io, health) + " ".repeat(Math.max(0, "unknown".length - health.length));
    if (!isStructured) io.out(`${name.padEnd(width)}  ${status}  ${nodes.padStart(7)}  ${vms.padStart(9)}  ${problems}\n`);
  };
  printRow("NAME", "HEALTH", "NODES", "VMS", "PROBLEMS");
  const all = await fetchEach(session, refs, (one) =>
    printRow(one.name, one.health, countNodes(one), countVms(one), one.problems.join("; ") || "-"),
  );
  if (isStructured) await session.print(all.map(session.json("Datacenter")));
  requireKnown(all);
}

export async function printVmsByDatacenter(session: Session): Promise<void> {
  const { io, isStructured } = session;
  let printed = Promise.resolve();
  let separator = "";
  const print = async (one: Datacenter): Promise<void> => {
    const note = one.problems.join("; ");
    io.out(`${separator}Datacenter ${one.name}: ${colorHealth(io, one.health)}${note === "" ? "" : ` (${note})`}\n`);
    separator = "\n";
    if (one.health !== "unknown") await session.printList("DatacenterVm", one.vms, VM_COLUMNS);
  };
  const all = await fetchEach(session, await listDatacenters(session), (one) => {
    if (!isStructured) printed = printed.then(() => print(one));
    else if (one.health === "unknown") io.err(`The VMs of datacenter ${one.name} are unknown: ${one.problems.join("; ")}\n`);
  });
  await printed;
  if (isStructured) await session.print(all.flatMap(({ vms }) => vms).map(session.json("DatacenterVm")));
  requireKnown(all);
}

function fetchEach(session: Session, refs: DatacenterRef__Output[], onResponse: (one: Datacenter) => void): Promise<Datacenter[]> {
  return Promise.all(
    refs.map(async (ref) => {
      const one = await fetchDatacenter(session, ref);
      onResponse(one);
      return one;
    }),
  );
}

async function fetchDatacenter(home: Session, ref: DatacenterRef__Output): Promise<Datacenter> {
  const { name, local } = ref;
  // An overview matters most when that cluster has no quorum.
  const consistency = local ? home.consistency : "CONSISTENCY_STALE";
  const limits = local ? home.limits : getCallLimits(home, TIMEOUT_MS);
  try {
    const { datacenter } = await withDatacenter(home, ref, ({ client }) =>
      client.call("DatacenterService", "GetDatacenter", { consistency }, limits),
    );
    // It cannot pass itself off as another datacenter.
    return { ...datacenter!, name, vms: datacenter!.vms.map((vm) => ({ ...vm, datacenter: name })) };
  } catch (thrown) {
    const { message, hint, fault } = asRoostError(thrown);
    const isLoggedOut = !local && fault.kind === "denied" && fault.code !== "ca-mismatch";
    const todo = isLoggedOut ? `run \`roost datacenter login ${name}\`` : fault.kind === "denied" ? hint : undefined;
    return { name, health: "unknown", problems: [message, todo ?? []].flat().map(sanitize), nodes: [], vms: [] };
  }
}

function requireKnown(all: readonly Datacenter[]): void {
  if (all.some(({ health }) => health === "unknown")) throw new Exit(EXIT.unavailable);
}

function countNodes({ nodes }: Datacenter): string {
  const total = nodes.reduce((sum, { count }) => sum + count, 0);
  return total === 0 ? "-" : `${nodes.find(({ state }) => state === "ready")?.count ?? 0}/${total}`;
}

function countVms({ vms, health }: Datacenter): string {
  return health === "unknown" ? "-" : `${vms.filter(({ state }) => state === "running").length}/${vms.length}`;
}
