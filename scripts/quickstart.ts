/**
 * Shows the main job on real parts, by the commands that an operator types: a cluster of three nodes on this machine, an image, a VM with a
 * login, and the same VM after its node has died. Leaves the cluster up.
 *
 *   ./scripts/quickstart                   do it (a lab left from before is taken down first)
 *   ./scripts/quickstart --guest debian    with a real Debian, also where KVM does not work
 *   ./scripts/quickstart --down            take it all down again
 */
import { spawn } from "node:child_process";
import { join, relative } from "node:path";
import { parseArgs, styleText } from "node:util";
import { asRoostError } from "../src/base/errors.ts";
import { KNOWN_IMAGES } from "../src/model/storage/image-catalog.ts";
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
import { ensurePackages, LAB_PACKAGES } from "./packages.ts";

const HELP = `usage: ./scripts/quickstart [--guest IMAGE] [--base DIR] [--down]

Builds roost, starts a cluster of three nodes on this machine, and shows a VM that outlives its node.

  --guest IMAGE   what the VM runs. Default: debian where KVM works, else tiny
                    tiny: a Linux that boots in seconds, also without KVM
                    debian: made here from Debian's packages, with the guest agent
                    ${[...KNOWN_IMAGES.keys()].join(", ")}: the distribution's cloud image
                    or the address of a cloud image, or a file
  --base DIR      where the cluster's files are (default: ${DEFAULT_BASE})
  --down          removes the cluster`;

const { values } = parseArgs({
  options: {
    down: { type: "boolean", default: false },
    guest: { type: "string" },
    base: { type: "string", default: DEFAULT_BASE },
    help: { type: "boolean", short: "h", default: false },
  },
});

/** What the VM is made from, and what else `roost vm create` is told. */
interface Image {
  name: string;
  path: string;
  flags: string[];
}

const TINY = ["--memory", "256MiB"];

async function quickstart(steps: Steps): Promise<void> {
  const { lab, image } = await prepare(steps);
  const roost = (...words: string[]): Promise<void> => typed(lab, words);
  const isReal = lab.ground === "namespaces";

  say(`Three hosts. "roost up" made a cluster on the first, "roost join" brought the others into it:`);
  await roost("node", "list");

  say("A folder that all hosts share, and an image in it, from which VMs are made:");
  await roost("pool", "create", "shared", "--path", lab.sharedDir, "--shared");
  await poolOnAllNodes(lab);
  await roost("image", "import", image.name, shortest(image.path), "--wait");

  say("A VM with an address and a login:");
  const key = join(lab.base, "key");
  await run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key]);
  await roost("vm", "create", "web1", "--image", image.name, ...image.flags, "--ssh-key", `${key}.pub`, "--wait");
  await roost("vm", "list");
  const patience = image.name === "tiny" ? [] : ["--timeout", "20m"];
  const login = ["vm", "ssh", "web1", "-i", key, ...patience, "--"];
  const home = await nodeOf(lab, "web1");
  if (home === null) throw new Error("web1 runs nowhere");
  if (isReal) await roost(...login, `echo "written on ${home.name}" > note; sync; uptime`);

  say(`Now its host dies: kill -9 of everything on ${home.name}, the VM too.`);
  await home.kill("all");
  const killedMs = performance.now();
  if (isReal) await roost(...login, "cat note; uptime");
  else await fenced(lab, home, () => roost("node", "fence", home.name, "--confirmed"));
  const seconds = ((performance.now() - killedMs) / 1000).toFixed(0);
  say(
    isReal
      ? `The same VM answers again after ${seconds} s, its boot included, with its address and its file.`
      : `It runs again after ${seconds} s.`,
  );
  await steps.step(`powering ${home.name} on again`, async () => {
    await home.powerOn();
    await waitForAgent(home);
  });

  say("What happened when, and whether another node may die now:");
  await roost("ha", "show");
  await roost("vm", "list");

  say("The same in a browser:");
  await roost("ui");
  goOn(lab, login);
}

/** Everything that the story needs, made beside each other: building takes the processor, the image the network, the lab neither. */
async function prepare(steps: Steps): Promise<{ lab: Lab; image: Image }> {
  const isRoot = process.getuid?.() === 0;
  if (isRoot) await ensurePackages(steps.line, LAB_PACKAGES);
  else steps.line("this is not root: the VM will be simulated, without a login, and nothing is installed");
  const [lab, chosen] = await allOrNone([
    steps.step("three hosts on this machine", () => Lab.up({ base: values.base, nodes: 3, replace: true, progress: () => {} })),
    isRoot ? imageOf(values.guest ?? "tiny", steps) : Promise.resolve(null),
    build(steps),
  ] as const);
  await steps.step("a cluster of them", () => formCluster(lab));

  if (chosen !== null) return { lab, image: values.guest === undefined && (await hasKvm(lab)) ? await imageOf("debian", steps) : chosen };
  // Simulated VMs never read it.
  const path = join(lab.base, "tiny.raw");
  await writeBootSectorDisk(path, "tiny");
  return { lab, image: { name: "tiny", path, flags: TINY } };
}

/** @param guest as `--guest` takes it */
async function imageOf(guest: string, steps: Steps): Promise<Image> {
  if (guest === "tiny") return { name: "tiny", path: (await ensureGuest(steps.line)).diskPath, flags: TINY };
  if (guest === "debian") return { name: "debian", path: (await ensureDebianGuest(steps.line)).imagePath, flags: [] };
  return { name: "cloud", path: await cloudImage(guest, steps.line), flags: [] };
}

/** Only the nodes know it, because they have tried it. Some machines have a /dev/kvm on which no guest runs. */
async function hasKvm(lab: Lab): Promise<boolean> {
  return (await asked<{ hardwareAccelerated: boolean }[]>(lab, "node", "list")).every(({ hardwareAccelerated }) => hardwareAccelerated);
}

/** Builds dist/roost unless it is newer than all that it is made of. */
async function build(steps: Steps): Promise<void> {
  if (binaryStatus() === "fresh") return steps.line("dist/roost: kept, nothing it is made of has changed");
  await steps.step("building dist/roost", () => run([NODE, join(CHECKOUT, "scripts", "bundle.ts")], { cwd: CHECKOUT, timeoutMs: 240_000 }));
}

/** A paragraph of the story. */
function say(text: string): void {
  console.log(`\n${text}`);
}

/** Prints the command as one would type it, and runs it with its output as it is. */
async function typed(lab: Lab, words: readonly string[]): Promise<void> {
  const command = `$ roost ${words.map((word) => (/[^\w./:@=,-]/.test(word) ? `'${word}'` : word)).join(" ")}`;
  console.log(styleText("bold", command));
  const child = spawn(BINARY, words, { env: { ...process.env, ...environment(lab) }, stdio: ["ignore", "inherit", "inherit"] });
  const code = await new Promise((resolve, reject) => child.on("error", reject).on("close", resolve));
  if (code !== 0) throw new Error(`this command failed (exit code ${String(code)}): ${command.slice(2)}`);
}

/** What guests' keys are known goes with the lab. */
function environment(lab: Lab): Record<string, string> {
  return { ROOST_CONTEXT: lab.contextPath, XDG_CONFIG_HOME: join(lab.base, "config") };
}

async function asked<T>(lab: Lab, ...words: string[]): Promise<T> {
  return JSON.parse(await run([BINARY, ...words, "-o", "json"], { env: environment(lab), timeoutMs: 60_000 })) as T;
}

/** A node that has not seen the pool yet is passed over by the scheduler. */
async function poolOnAllNodes(lab: Lab): Promise<void> {
  await waitFor(
    "the pool on all nodes",
    async (saw) => {
      const pools = await asked<{ name: string; nodes: { available: boolean }[] }[]>(lab, "pool", "list");
      const nodes = pools.find(({ name }) => name === "shared")?.nodes ?? [];
      saw(nodes);
      return nodes.length === lab.nodes.length && nodes.every(({ available }) => available);
    },
    60_000,
    { everyMs: 200 },
  );
}

/** The path as one would type it here. */
function shortest(path: string): string {
  const fromHere = relative(process.cwd(), path);
  return fromHere.startsWith("..") ? path : fromHere;
}

/** null while it runs nowhere. */
async function nodeOf(lab: Lab, vm: string): Promise<LabNode | null> {
  const { state, node } = await asked<{ state: string; node: string }>(lab, "vm", "show", vm);
  return state === "running" && node !== "" ? lab.node(node) : null;
}

/** For a node without a guardian: its silence proves nothing, so somebody has to say that it is off. */
async function fenced(lab: Lab, home: LabNode, fence: () => Promise<void>): Promise<void> {
  const isMissed = async (): Promise<boolean> =>
    (await asked<{ name: string; state: string }[]>(lab, "node", "list")).some(
      ({ name, state }) => name === home.name && state === "unreachable",
    );
  await waitFor(`the cluster to miss ${home.name}`, isMissed, 60_000, { everyMs: 250 });
  await fence();
  const isElsewhere = async (): Promise<boolean> => ![null, home].includes(await nodeOf(lab, "web1"));
  await waitFor("web1 on another node", isElsewhere, 60_000, { everyMs: 250 });
}

function goOn(lab: Lab, login: readonly string[]): void {
  const base = lab.base === DEFAULT_BASE ? "" : ` --base ${lab.base}`;
  if (lab.ground === "namespaces") {
    const { ip } = lab.node(1);
    console.log(`From another machine: ssh -L 7712:${ip}:7712 THIS-MACHINE, and the link with localhost in place of ${ip}.`);
  }
  say(`The cluster is yours now. In this shell:
  export ROOST_CONTEXT=${lab.contextPath} PATH=${join(CHECKOUT, "dist")}:$PATH
  ${lab.ground === "namespaces" ? `roost ${login.slice(0, -1).join(" ")}` : "roost help"}
Break something, in ${CHECKOUT}:
  npm run lab -- kill n3${base}
  npm run lab -- help
Remove it all:
  ./scripts/quickstart --down${base}`);
}

/** Waits for all, so that nothing goes on in the background when one has failed; then throws the first failure. */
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
      was ? `The cluster in ${values.base} is gone: its nodes, VMs, networks and files.` : `There is no cluster in ${values.base}.`,
    );
    console.log(`Kept for the next time: dist and .lab in ${CHECKOUT}, and the Debian packages.`);
  } else await quickstart(steps);
} catch (error) {
  const told = asRoostError(error);
  console.error(`\nquickstart: ${told.message}`);
  if (told.hint !== undefined) console.error(told.hint);
  if (!values.down)
    console.error(
      `What there is of the cluster is left for a look (npm run lab -- status --base ${values.base}); ./scripts/quickstart --down --base ${values.base} takes it away.`,
    );
  process.exitCode = 1;
}
