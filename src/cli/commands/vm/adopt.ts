/** roost vm adopt, and vm list --foreign: VMs that libvirt has and roost did not make. */
import { invalid, notFound } from "../../../base/errors.ts";
import { fetchAllPages } from "../../../base/pagination.ts";
import { formatMib } from "../../../base/units.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { printList, printValue } from "../../output/format.ts";
import type { Session } from "../../client/session.ts";

interface UnmanagedRow {
  name: string;
  id: string;
  node: string;
  state: "running" | "off";
  cpus: number;
  memoryMib: number;
}

/** @param node only those on this node; empty: on all */
export async function printUnmanaged(session: Session, node: string): Promise<void> {
  await printList(
    session.io,
    session.format,
    await fetchUnmanaged(session, node),
    [
      { header: "NAME", cell: (vm) => vm.name },
      { header: "STATE", cell: (vm) => vm.state },
      { header: "NODE", cell: (vm) => vm.node },
      { header: "CPUS", cell: (vm) => String(vm.cpus), right: true },
      { header: "MEMORY", cell: (vm) => formatMib(vm.memoryMib), right: true },
      { header: "ID", cell: (vm) => vm.id, wide: true },
    ],
    (vm) => vm,
  );
}

async function fetchUnmanaged({ call, consistency }: Session, only: string): Promise<UnmanagedRow[]> {
  const nodes = await fetchAllPages(
    (pageToken) => call("NodeService", "ListNodes", { consistency, pageToken }),
    (page) => page.nodes,
  );
  if (only !== "" && !nodes.some(({ name, id }) => name === only || id === only)) throw notFound("node", only);
  return nodes
    .filter(({ name, id, state }) => state !== "removed" && (only === "" || only === name || only === id))
    .flatMap(({ name: node, foreign }) =>
      foreign.map(({ running, ...vm }): UnmanagedRow => ({ ...vm, node, state: running ? "running" : "off" })),
    );
}

export function addAdopt(vm: RoostCommand, io: Io): void {
  vm.command("adopt <domain>")
    .description("make a VM of the cluster of one that libvirt has already on a node (roost vm list --foreign); it must be off")
    .option("--node <node>", "where it is, if several nodes have one of that name")
    .option("--name <name>", "its name in the cluster, if it is to have another one")
    .option("--dry-run", "show what would change, and change nothing")
    .option(...YES)
    .addHelpText(
      "after",
      `
Its disks stay where they are, and it keeps its machine: firmware, network addresses, devices. The folder of its disks must be a pool (roost pool create).
libvirt's own definition goes away when roost starts the VM for the first time. Until then nothing of it has changed.
`,
    )
    .sessionAction(async (session, domain: string, options: { node?: string; name?: string; dryRun?: boolean; yes?: boolean }) => {
      const { call, format } = session;
      const node = options.node ?? (await findDomainNode(session, domain));
      const request = { node, domain, name: options.name ?? "" };
      const planned = await call("VmService", "AdoptVm", { ...request, dryRun: true });
      const name = planned.vm?.name ?? domain;
      if (options.dryRun === true) {
        for (const note of planned.notes) io.err(`${name}: ${note}\n`);
        return io.out(`${name}: can be adopted from ${node}\n`);
      }
      const losses = planned.notes.map((note) => `${name}: ${note}`);
      await confirm(io, losses, `Adopt ${name}?`, options.yes === true);
      const { vm: made } = await call("VmService", "AdoptVm", { ...request, requestId: io.newId() });
      if (made !== null && (format === "json" || format === "yaml")) return await printValue(io, format, session.json("Vm")(made));
      io.out(`${name}: adopted from ${node}; roost vm start ${name} starts it\n`);
    });
}

async function findDomainNode(session: Session, domain: string): Promise<string> {
  const found = (await fetchUnmanaged(session, "")).filter(({ name, id }) => name === domain || id === domain);
  const [only] = found;
  if (only === undefined)
    throw notFound(
      "VM of libvirt",
      domain,
      "roost vm list --foreign lists them; a new one is seen within 30 seconds, or at once with --node",
    );
  if (found.length > 1) throw invalid("--node", `is needed: ${found.map(({ node }) => node).join(" and ")} have a VM named ${domain}`);
  return only.node;
}
