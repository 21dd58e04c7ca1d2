/** What happens inside a guest, and VMs that libvirt had before roost. */
import { EXIT } from "../../../src/cli/exit.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import type { Run } from "../run.ts";
import { HOME, NODES, PATHS } from "../testbed.ts";
import { type Procedure, RETURN_LIMIT_MS } from "./support.ts";

const SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA ann";

export const GUEST_PROCEDURES = {
  /** docs/explanation/tasks.md#restarts: a VM whose guest has powered itself off restarts only under the policy `always`, whether or not its agent was up. */
  async "check-restart-policy"(run, _hosts, name, agent = "up") {
    const vm = findUndisturbedVm(run, name);
    if (vm === undefined) return "skipped";
    if (agent === "down") await run.step(`kill-agent ${run.view.nodes.get(vm.claim!.nodeId)!.name}`);
    await run.step(`guest-shutdown ${name}`);
    if (agent === "down") await run.waitUntil(() => run.view.vms.get(vm.id)!.claim?.generation !== vm.generation, RETURN_LIMIT_MS);
    await run.step("wait 3000");
    if (vm.definition.restart === "always") return await run.requireRunning([vm.id]);
    const { state } = run.view.vms.get(vm.id)!;
    if (state !== "stopped") run.fail(`restart policy: VM ${name} is ${state} after its guest has powered off`);
  },

  /** `obey-late VM CAUSE MS`: a guest that roost has asked to power off, only to start it again, comes back however late it obeys. */
  async "obey-late"(run, hosts, name, cause, delayMs) {
    const vm = findUndisturbedVm(run, name);
    if (vm === undefined) return "skipped";
    const [request, withdrawal] = listTemporaryStops(name, run.view.nodes.get(vm.claim!.nodeId)!.name)[cause]!;
    const endStall = hosts.stallShutdown(vm.id);
    const { code } = await run.roost(`${request} --yes`);
    await run.step("wait 5000");
    if (code === EXIT.ok && withdrawal !== undefined) await run.require(`${withdrawal} --yes`);
    await run.step(`wait ${delayMs}`);
    // A drain may have migrated it instead.
    if (!endStall()) return "skipped";
    await run.step(`guest-shutdown ${name}`);
    await run.step("wait 3000");
    await run.requireRunning([vm.id]);
  },

  /** From now on, the VM is quiesced for its snapshots and backups. */
  "install-guest-agent": (run, hosts, name) => void hosts.installGuestAgent(run.view.vmIdByName.get(name) ?? ""),

  /** docs/how-to/guests.md: each command has its effect in the guest, and the doctor thaws a guest that something else has frozen. */
  async "use-guest-agent"(run, hosts, name) {
    const vm = findUndisturbedVm(run, name);
    if (vm === undefined) return "skipped";
    const accounts = hosts.installGuestAgent(vm.id);
    const isFrozen = (): boolean => run.testbed.listGuests().some((guest) => guest.vmId === vm.id && guest.isFrozen);
    // A node that does not run the VM has to pass the request on.
    const node = NODES.find((one) => run.view.nodeIdByName.get(one) !== vm.claim!.nodeId);
    const requireEffect = async (command: string, hasEffect: () => boolean): Promise<void> => {
      await run.require(command, node);
      if (!hasEffect()) run.fail(`no effect: roost ${command}`);
    };
    const password = `password-${run.view.index}`;
    run.testbed.writeFile(`${HOME}/ann.pub`, SSH_KEY);
    await requireEffect(`vm password ${name} --login ann <<< ${password}`, () => accounts.has(`ann ${password}`));
    await requireEffect(`vm keys ${name} ${HOME}/ann.pub --login ann`, () => accounts.has(`ann ${SSH_KEY}`));
    await requireEffect(`vm keys ${name} ${HOME}/ann.pub --login ann --remove`, () => !accounts.has(`ann ${SSH_KEY}`));
    run.testbed.writeFile(`${HOME}/sent`, password);
    await run.require(`vm cp ${HOME}/sent ${name}:/root/`, node);
    await run.require(`vm cp ${name}:/root/sent ${HOME}/received`, node);
    if (!(await run.roost(`vm cp ${HOME}/received ${name}:/root/`, node)).out.includes(`copied ${password.length} B`))
      run.fail(`no effect: roost vm cp has changed a file on its way through VM ${name}`);
    const { code, err } = await run.roost(`vm exec ${name} exit 42`, node);
    if (code !== 42) run.fail(`${err.startsWith("error:") ? "refused" : "no effect"}: roost vm exec ${name} exits with ${code}: ${err}`);
    await requireEffect(`vm quiesce ${name}`, isFrozen);
    await requireEffect(`vm unquiesce ${name}`, () => !isFrozen());
    if (vm.definition.nics.length === 0) return;
    hosts.freezeGuest(vm.id);
    // The node notices when it next asks for the guest's addresses.
    for (let waitedMs = 0; isFrozen() && waitedMs < RETURN_LIMIT_MS; waitedMs += 10_000) {
      await run.step("wait 10000");
      await run.roost("doctor --fix --yes", node);
    }
    if (isFrozen()) run.fail(`no effect: roost doctor --fix leaves VM ${name} frozen`);
  },

  /** docs/how-to/pools.md: every node can tell the space that a VM takes, whichever node measures its pools. */
  async "check-used-space"(run, _hosts, name) {
    const vm = findUndisturbedVm(run, name);
    if (vm === undefined || !run.areNodesUp) return "skipped";
    await run.step("wait 60000");
    const { code, out } = await run.roost(`vm show ${name} -o json`);
    if (code === EXIT.ok && typeof (JSON.parse(out) as { usedBytes: unknown }).usedBytes !== "number")
      run.fail(`no effect: the used space of VM ${name} is unknown`);
  },

  /** `adopt-vm NODE NAME NUMBER`, as in docs/how-to/import-vms.md#adopt-vms. Whatever happens to the VM later, its disk stays (foreign-disks.ts). */
  async "adopt-vm"(run, hosts, node, name, number) {
    const pool = [...run.view.pools.values()].find(({ path }) => path === PATHS.shared || path === PATHS.local);
    if (pool === undefined) return "skipped";
    const file = `vm-${number}-disk-0.raw`;
    await run.step(`foreign-disk ${node} ${pool.name} ${file}`);
    const id = hosts.defineDomain(node, { name, diskPath: `${pool.path}/${file}` });
    const { code, err } = await run.roost(`vm adopt ${name} --node ${node} --yes`);
    if (code !== EXIT.ok) return run.fail(`refused: roost vm adopt ${name}: ${err}`);
    const sources = run.view.vms.get(id)?.definition.disks.map(({ source, clone }) => (clone ? "a copy" : source));
    if (sources?.join() !== `${pool.name}/${file}`) return run.fail(`no effect: the adopted VM ${name} does not use its disk in place`);
    const checkTasks = run.expectTasksToSucceed();
    await run.roost(`vm start ${name} --wait --timeout 30s`);
    checkTasks(`starting the adopted VM ${name}`);
  },
} satisfies Record<string, Procedure>;

/** By cause: the command that stops the VM, and the one that withdraws it. */
function listTemporaryStops(vm: string, node: string): Record<string, [request: string, withdrawal?: string]> {
  return {
    restart: [`vm restart ${vm}`],
    drain: [`node drain ${node} --allow-restart --accept downtime`, `node undrain ${node}`],
    "cluster-shutdown": ["cluster shutdown --no-wait", "cluster start"],
  };
}

/** Undefined unless it is running on a host, and no schedule or service may act on it. */
function findUndisturbedVm({ view, testbed }: Run, name: string): Vm | undefined {
  const vm = view.vms.get(view.vmIdByName.get(name) ?? "");
  // Its keeper may have killed it while the node had no quorum, and the report of that may still be on its way.
  if (!testbed.listGuests().some(({ vmId, isRunning }) => vmId === vm?.id && isRunning)) return undefined;
  const isAlone = view.schedules.size + view.backupSchedules.size === 0 && vm?.member === undefined;
  return isAlone && vm?.state === "running" && vm.instance === undefined && vm.claim?.guest?.quiesced === undefined ? vm : undefined;
}
