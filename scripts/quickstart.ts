/**
 * Demonstrates roost with the commands that an operator would type: starts a three-node cluster on this machine, sets up storage,
 * creates a VM, fails it over, and restores it from a backup. Leaves the cluster running.
 *
 *   ./scripts/quickstart                   run the demo (replaces an existing lab)
 *   ./scripts/quickstart --guest debian    use a Debian guest, even without KVM
 *   ./scripts/quickstart --storage ceph    replicate the VM across the hosts, instead of using a shared directory
 *   ./scripts/quickstart --down            remove the cluster
 */
import { spawn } from "node:child_process";
import { join, relative } from "node:path";
import { parseArgs, styleText } from "node:util";
import { asRoostError, invalid } from "../src/base/errors.ts";
import { KNOWN_IMAGES } from "../src/model/image/catalog.ts";
import { ensureGuest } from "./guest.ts";
import { writeBootSectorDisk } from "./guest/boot-sector.ts";
import { cloudImage } from "./guest/cloud-image.ts";
import { ensureDebianGuest } from "./guest/debian.ts";
import { waitForAgent, formCluster } from "./lab/cluster.ts";
import { DEFAULT_BASE, Lab, waitFor, type LabNode } from "./lab/lab.ts";
import { BINARY, binaryStatus } from "./lab/binary.ts";
import { CHECKOUT, NODE } from "./lab/paths.ts";
import { createSteps, type Steps } from "./lab/progress.ts";
import { run } from "./lab/run.ts";
import { CEPH_PACKAGES, ensurePackages, LAB_PACKAGES } from "./packages.ts";
import { silentLogger } from "../src/base/log.ts";
import { probeAcceleration } from "../src/hypervisor/libvirt/kvm-probe.ts";

const HELP = `Usage: ./scripts/quickstart [--guest IMAGE] [--storage KIND] [--base DIR] [--down]

Build roost, start a three-node cluster on this machine, fail a VM over to another node, and restore it from a backup.

  --guest IMAGE   Guest to run (default: debian if KVM works, otherwise tiny)
                    tiny: a minimal Linux that boots in seconds, even without KVM
                    debian: built locally from Debian packages, with the guest agent
                    ${[...KNOWN_IMAGES.keys()].join(", ")}: the official cloud image
                    or the URL or path of any cloud image
  --storage KIND  Where to store the VM (default: shared)
                    ceph: replicated across the hosts' own disks, for which files stand in; needs root
                    shared: a directory that all hosts share, as with NFS
  --base DIR      Directory for the cluster's files (default: ${DEFAULT_BASE})
  --down          Remove the cluster`;

const { values } = parseArgs({
  options: {
    down: { type: "boolean", default: false },
    guest: { type: "string" },
    storage: { type: "string", default: "shared" },
    base: { type: "string", default: DEFAULT_BASE },
    help: { type: "boolean", short: "h", default: false },
  },
});

/** The VM's image, and the extra flags that it needs for `roost vm create`. */
interface Image {
  name: string;
  path: string;
  flags: string[];
}

const TINY = ["--memory", "256MiB"];

async function quickstart(steps: Steps): Promise<void> {
  const { lab, image } = await prepare(steps);
  const roost = (...words: string[]): Promise<void> => runAndEcho(lab, words);
  const isReal = lab.ground === "namespaces";

  say("The cluster has three nodes. `roost up` created it on the first host, and `roost join` added the other two:");
  await roost("node", "list");

  if (values.storage === "ceph" && isReal) {
    say("Turn the hosts' own disks into replicated storage. Here, a file on each host stands in for a disk:");
    await roost("storage", "init", "--file-size", image.name === "tiny" ? "4GiB" : "16GiB");
  } else {
    say("Create a storage pool in a directory that all hosts share:");
    await roost("pool", "create", "shared", "--path", lab.sharedDir, "--shared");
  }
  await waitForPools(lab);

  say("Import an image:");
  await roost("image", "import", image.name, shortenPath(image.path), "--wait");

  say("Create a VM from the image, with an SSH key for logging in:");
  const key = join(lab.base, "key");
  await run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key]);
  await roost("vm", "create", "web1", "--image", image.name, ...image.flags, "--ssh-key", `${key}.pub`, "--wait");
  await roost("vm", "list");
  const patience = image.name === "tiny" ? [] : ["--timeout", "20m"];
  const login = ["vm", "ssh", "web1", "-i", key, ...patience, "--"];
  const home = await findNode(lab, "web1");
  if (home === null) throw new Error("web1 is not running");
  if (isReal) await roost(...login, `echo "written on ${home.name}" > note; sync; uptime`);

  say("See the whole cluster at a glance:");
  await roost("status");

  say(`Now simulate a host failure by killing every process on ${home.name}, including the VM and any storage daemons.`);
  await home.kill("all");
  const killedMs = performance.now();
  if (isReal) await roost(...login, "cat note; uptime");
  else await fenceAndWait(lab, home, () => roost("node", "fence", home.name, "--confirmed"));
  const seconds = ((performance.now() - killedMs) / 1000).toFixed(0);
  say(
    isReal
      ? `web1 restarted on another node and was reachable after ${seconds}s, including boot time. It has the same IP address and the same file.`
      : `web1 restarted on another node after ${seconds}s.`,
  );
  await steps.step(`powering ${home.name} back on`, async () => {
    await home.powerOn();
    await waitForAgent(home);
    await waitForPools(lab);
    const isProtected = async (): Promise<boolean> =>
      (await queryJson<{ ha: { code: string } }>(lab, "vm", "show", "web1")).ha.code === "protected";
    if (isReal) await waitFor("web1 to be HA-protected again", isProtected, 120_000, { everyMs: 500 });
  });

  say("Review the failover timeline, and check that the cluster can survive another failure:");
  await roost("ha", "show");
  await roost("vm", "list");

  say("Create a backup store in a directory that all hosts share, and back up the running VM:");
  await roost("backup", "store", "create", "vault", "--path", join(lab.base, "backups"));
  await roost("backup", "create", "web1", "--wait");
  if (isReal) {
    say("Delete the file in the guest, restore the VM, and read the file again:");
    await roost(...login, "rm note; sync; ls note || true");
    await roost("restore", "web1", "--yes", "--wait");
    await roost(...login, "cat note");
  }

  say("Open the web UI:");
  await roost("ui");
  printNextSteps(lab, login);
}

/** Prepares everything concurrently: the build is CPU-bound, the image is network-bound, and the lab is neither. */
async function prepare(steps: Steps): Promise<{ lab: Lab; image: Image }> {
  const isRoot = process.getuid?.() === 0;
  if (values.storage !== "ceph" && values.storage !== "shared") throw invalid("--storage", "expected ceph or shared");
  if (isRoot) await ensurePackages(steps.line, { ...LAB_PACKAGES, ...(values.storage === "ceph" && CEPH_PACKAGES) });
  else steps.line("not running as root: the VM will be simulated, you cannot log in to it, and no packages are installed");
  const kvm = isRoot && (await hasKvm(steps));
  const options = {
    base: values.base,
    nodes: 3,
    replace: true,
    isPersistent: true,
    agentArgs: kvm ? ["--acceleration", "kvm"] : [],
    progress: () => {},
  };
  const [lab, chosen] = await allOrNone([
    steps.step("starting three hosts on this machine", () => Lab.up(options)),
    isRoot ? prepareImage(values.guest ?? (kvm ? "debian" : "tiny"), steps) : Promise.resolve(null),
    build(steps),
  ] as const);
  await steps.step("forming the cluster", () => formCluster(lab));

  if (chosen !== null) return { lab, image: chosen };
  // Simulated VMs never read it.
  const path = join(lab.base, "tiny.raw");
  await writeBootSectorDisk(path, "tiny");
  return { lab, image: { name: "tiny", path, flags: TINY } };
}

/** @param guest the value of `--guest` */
async function prepareImage(guest: string, steps: Steps): Promise<Image> {
  if (guest === "tiny") return { name: "tiny", path: (await ensureGuest(steps.line)).diskPath, flags: TINY };
  if (guest === "debian") return { name: "debian", path: (await ensureDebianGuest(steps.line)).imagePath, flags: [] };
  return { name: "cloud", path: await cloudImage(guest, steps.line), flags: [] };
}

/** Runs the nodes' own test, while the machine is still quiet. Some machines have a /dev/kvm that cannot run guests. */
async function hasKvm(steps: Steps): Promise<boolean> {
  const options = { emulatorPath: "/usr/bin/qemu-system-x86_64", arch: "x86_64", timeoutMs: 10_000, log: silentLogger };
  const { kvm, reason } = await probeAcceleration(options);
  if (!kvm) steps.line(`guests will be emulated, because ${reason}`);
  return kvm;
}

/** Builds dist/roost unless it is newer than all of its sources. */
async function build(steps: Steps): Promise<void> {
  if (binaryStatus() === "fresh") return steps.line("dist/roost is up to date");
  await steps.step("building dist/roost", () => run([NODE, join(CHECKOUT, "scripts", "bundle.ts")], { cwd: CHECKOUT, timeoutMs: 240_000 }));
}

/** Prints a paragraph of narration. */
function say(text: string): void {
  console.log(`\n${text}`);
}

/** Prints the command as a user would type it, then runs it with its output passed through. */
async function runAndEcho(lab: Lab, words: readonly string[]): Promise<void> {
  const command = `$ roost ${words.map((word) => (/[^\w./:@=,-]/.test(word) ? `'${word}'` : word)).join(" ")}`;
  console.log(styleText("bold", command));
  const child = spawn(BINARY, words, { env: { ...process.env, ...environment(lab) }, stdio: ["ignore", "inherit", "inherit"] });
  const code = await new Promise((resolve, reject) => child.on("error", reject).on("close", resolve));
  // `status` exits with 1 if this machine causes an alert, such as a nearly full disk.
  const isExpected = code === 0 || (code === 1 && words[0] === "status");
  if (!isExpected) throw new Error(`command failed with exit code ${String(code)}: ${command.slice(2)}`);
}

/** Stores the guests' SSH host keys inside the lab, so that they are removed with it. */
function environment(lab: Lab): Record<string, string> {
  return { ROOST_CONTEXT: lab.contextPath, XDG_CONFIG_HOME: join(lab.base, "config") };
}

async function queryJson<T>(lab: Lab, ...words: string[]): Promise<T> {
  return JSON.parse(await run([BINARY, ...words, "-o", "json"], { env: environment(lab), timeoutMs: 60_000 })) as T;
}

/** The scheduler skips nodes that have not reported the pool yet. */
async function waitForPools(lab: Lab): Promise<void> {
  await waitFor(
    "the pool to be available on all nodes",
    async (saw) => {
      const pools = await queryJson<{ shared: boolean; nodes: { available: boolean }[] }[]>(lab, "pool", "list");
      const nodes = pools.find(({ shared }) => shared)?.nodes ?? [];
      saw(nodes);
      return nodes.length === lab.nodes.length && nodes.every(({ available }) => available);
    },
    60_000,
    { everyMs: 200 },
  );
}

/** Relative to the working directory, if the path is inside it. */
function shortenPath(path: string): string {
  const fromHere = relative(process.cwd(), path);
  return fromHere.startsWith("..") ? path : fromHere;
}

/** Returns null unless the VM is running. */
async function findNode(lab: Lab, vm: string): Promise<LabNode | null> {
  const { state, node } = await queryJson<{ state: string; node: string }>(lab, "vm", "show", vm);
  return state === "running" && node !== "" ? lab.node(node) : null;
}

/** A node without a guardian could still be running its VMs, so an operator has to confirm that it is off. */
async function fenceAndWait(lab: Lab, home: LabNode, fence: () => Promise<void>): Promise<void> {
  const isMissed = async (): Promise<boolean> =>
    (await queryJson<{ name: string; state: string }[]>(lab, "node", "list")).some(
      ({ name, state }) => name === home.name && state === "unreachable",
    );
  await waitFor(`${home.name} to become unreachable`, isMissed, 60_000, { everyMs: 250 });
  await fence();
  const isElsewhere = async (): Promise<boolean> => ![null, home].includes(await findNode(lab, "web1"));
  await waitFor("web1 to restart on another node", isElsewhere, 60_000, { everyMs: 250 });
}

function printNextSteps(lab: Lab, login: readonly string[]): void {
  const base = lab.base === DEFAULT_BASE ? "" : ` --base ${lab.base}`;
  if (lab.ground === "namespaces") {
    const { ip } = lab.node(1);
    console.log(
      `To open it from another machine, run \`ssh -L 7712:${ip}:7712 THIS-MACHINE\` and replace ${ip} with localhost in the link.`,
    );
  }
  say(`The cluster is still running. To use it from this shell:
  export ROOST_CONTEXT=${lab.contextPath} PATH=${join(CHECKOUT, "dist")}:$PATH
  ${lab.ground === "namespaces" ? `roost ${login.slice(0, -1).join(" ")}` : "roost help"}
To inject more failures, from ${CHECKOUT}:
  npm run lab -- kill n3${base}
  npm run lab -- help
To remove the cluster:
  ./scripts/quickstart --down${base}`);
}

/** Waits for every promise before throwing the first failure, so that nothing keeps running in the background. */
async function allOrNone<T extends readonly unknown[]>(work: { [K in keyof T]: Promise<T[K]> }): Promise<T> {
  await Promise.allSettled(work);
  return (await Promise.all(work)) as unknown as T;
}

const steps = createSteps();
try {
  if (values.help) console.log(HELP);
  else if (values.down) {
    const was = await Lab.downAt(values.base);
    console.log(
      was ? `Removed the cluster in ${values.base}, including its nodes, VMs, networks and files.` : `No cluster found in ${values.base}.`,
    );
    console.log(`The build (dist and .lab in ${CHECKOUT}) and the installed Debian packages remain for the next run.`);
  } else await quickstart(steps);
} catch (error) {
  const failure = asRoostError(error);
  console.error(`\nquickstart: ${failure.message}`);
  if (failure.hint !== undefined) console.error(failure.hint);
  if (!values.down)
    console.error(
      `The cluster was left in place. Inspect it with \`npm run lab -- status --base ${values.base}\`, or remove it with \`./scripts/quickstart --down --base ${values.base}\`.`,
    );
  process.exitCode = 1;
}
