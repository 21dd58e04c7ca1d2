/** `roost vm adopt` and `roost vm list --foreign`: libvirt VMs that roost does not manage. */
import { invalid, notFound } from "../../../base/errors.ts";
import { formatMib } from "../../../base/units.ts";
import { listNodes } from "../node/select.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { type Column, printList } from "../../output/format.ts";
import type { Session } from "../../client/session.ts";
import { isResponsive } from "../../../model/node/node.ts";

interface UnmanagedRow {
  name: string;
  id: string;
  node: string;
  state: "running" | "off" | "unknown";
  cpus: number;
  memoryMib: number;
}

/** @param node limits the list to this node; empty for all nodes */
export async function printUnmanaged(session: Session, node: string): Promise<void> {
  const columns: Column<UnmanagedRow>[] = [
    { header: "NAME", cell: (vm) => vm.name },
    { header: "STATE", cell: (vm) => (vm.state === "off" ? "stopped" : vm.state) },
    { header: "NODE", cell: (vm) => vm.node },
    { header: "CPUS", cell: (vm) => String(vm.cpus), right: true },
    { header: "MEMORY", cell: (vm) => formatMib(vm.memoryMib), right: true },
    { header: "ID", cell: (vm) => vm.id, wide: true },
  ];
  await printList(session.io, session.format, await fetchUnmanaged(session, node), columns, (vm) => vm);
}

async function fetchUnmanaged(session: Session, only: string): Promise<UnmanagedRow[]> {
  const nodes = await listNodes(session);
  if (only !== "" && !nodes.some(({ name, id }) => name === only || id === only)) throw notFound("node", only);
  return nodes
    .filter(({ name, id, state }) => state !== "removed" && (only === "" || only === name || only === id))
    .flatMap(({ name: node, state, foreign }) =>
      foreign.map(({ running, ...vm }): UnmanagedRow => ({
        ...vm,
        node,
        state: isResponsive({ state }) ? (running ? "running" : "off") : "unknown",
      })),
    );
}

export function addAdopt(vm: RoostCommand, io: Io): void {
  vm.command("adopt <domain>")
    .description(
      "Adopt an existing libvirt VM, so that the cluster manages it. The VM must be stopped. Find candidates with `roost vm list --foreign`.",
    )
    .option("--node <node>", "Node that the VM is on, if several nodes have a VM with this name")
    .option("--name <name>", "Name for the VM in the cluster (default: its libvirt name)")
    .option("--dry-run", "Show what would change without changing it")
    .option(...YES)
    .addHelpText(
      "after",
      `
The VM keeps its disks, firmware, devices and network addresses. The directory
that holds its disks must be a pool (see \`roost pool create\`); roost creates the
one for /var/lib/libvirt/images. The VM's libvirt definition is left untouched
until roost first starts the VM, and then removed.
`,
    )
    .sessionAction(async (session, domain: string, options: { node?: string; name?: string; dryRun?: boolean; yes?: boolean }) => {
      const { call } = session;
      const node = options.node ?? (await findDomainNode(session, domain));
      const request = { node, domain, name: options.name ?? "" };
      const planned = await call("VmService", "AdoptVm", { ...request, dryRun: true });
      const name = planned.vm?.name ?? domain;
      if (options.dryRun === true) {
        for (const note of planned.notes) io.err(`${name}: ${note}\n`);
        return io.out(`${name}: would be adopted from ${node}\n`);
      }
      const losses = planned.notes.map((note) => `${name}: ${note}`);
      await confirm(io, losses, `Adopt ${name}?`, options.yes === true);
      const { vm: made } = await call("VmService", "AdoptVm", request);
      if (made !== null && session.isStructured) return await session.print(session.json("Vm")(made));
      io.out(`${name}: adopted from ${node}; start it with \`roost vm start ${name}\`\n`);
    });
}

async function findDomainNode(session: Session, domain: string): Promise<string> {
  const found = (await fetchUnmanaged(session, "")).filter(({ name, id }) => name === domain || id === domain);
  const [only] = found;
  if (only === undefined)
    throw notFound(
      "libvirt VM",
      domain,
      "list libvirt VMs with `roost vm list --foreign`; a new VM can take 30s to appear, unless you pass `--node`",
    );
  if (found.length > 1)
    throw invalid("--node", `required, because ${found.map(({ node }) => node).join(" and ")} each have a VM named ${domain}`);
  return only.node;
}
