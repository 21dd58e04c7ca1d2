/**
 * Tries forms in a browser over a cluster in memory: a form's dry run changes nothing, and it does the same as the command and YAML that it
 * shows. Importing this starts both. Import test/support/real/private-network.ts before it.
 */
import t, { type Test } from "tap";
import { precondition } from "../../src/base/errors.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { codeBlocks, dismissTasks, fillForm, findA11yProblems, inspectDialog, serveSite } from "../support/web/browser.ts";
import { type Case, keepAlertsOpen, openForm } from "../support/web/form-case.ts";
import { seedCluster } from "../support/web/sample-resources.ts";
import { createShell } from "../support/web/shell.ts";
import { sweepForm } from "../support/web/sweep-form.ts";
import { type FormGroup, listFormCases, SECRET, UNMANAGED_VM } from "./form-cases.ts";
import type { AgentCommand } from "../../src/hypervisor/guest-agents.ts";
import { createAgentRunner } from "../support/fakes/guest-programs.ts";

t.setTimeout(900_000);
export const cluster = await autoCluster(3, 8 * 1024);
await seedCluster(cluster);
// Some cases need the findings about nodes that report no domains and no files.
cluster.inspections.clear();
const { store, server } = cluster;
const { state } = store;
export const web = await serveSite(t, cluster);
const shell = await createShell(t, cluster);
export const { page } = await web.open({ width: 390, dark: true });
await keepAlertsOpen(page);

export const groups = listFormCases(cluster, shell, page);

/** What was asked of the cluster, and of guests. While `holds` is true it is only noted. */
const asked = { all: [] as unknown[], holds: false };
function note(what: unknown): void {
  asked.all.push(what);
  if (asked.holds) throw precondition("injected", "it is only noted");
}
const propose = store.propose.bind(store);
// The web UI has a task for a bulk action on a single VM too, and the CLI has none.
store.propose = async (command, options) => (command.type.startsWith("bulk.") || note(command), await propose(command, options));
const runInGuest = createAgentRunner();
const guest = {
  setPassword: async (...all: unknown[]) => note(all.slice(0, 2)),
  changeKeys: async (...all: unknown[]) => note(all.slice(0, 3)),
  run: async (command: AgentCommand) => (command.execute === "guest-exec" && note(command), await runInGuest(command)),
};
server.subsystems.guests = { get: () => guest as never };
// The answer to a removal waits until Raft has let the node go.
store.subscribe(() => {
  const node = [...state.nodes.values()].find(({ removing, state }) => removing !== undefined && state !== "removed");
  if (node !== undefined) state.write({ table: "nodes", key: node.id, row: { ...node, state: "removed" } });
});
const hardware = { arch: "x86_64", isLocalTime: false, disks: [], nics: [], hardware: "<domain/>" };
server.subsystems.vms.describeUnmanaged = async () => ({ ...UNMANAGED_VM, ...hardware, bound: [], leftOut: [], faults: [] });

/** Without what is new in each call. The page also says which revision of a VM it has seen. */
async function askedBy(act: () => Promise<unknown>, holds: boolean): Promise<unknown> {
  Object.assign(asked, { all: [], holds });
  await act();
  asked.holds = false;
  return JSON.parse(
    JSON.stringify(asked.all, (key, value: unknown) =>
      /^(id|backupId|markerId|fsid|poolId|revision|actor|user|createdBy)$|secret|hash|(At|until)Ms$/i.test(key) ? undefined : value,
    ),
  );
}

/** A change without a task is in the panel too, and a new resource has a link there. */
async function checkResult(t: Test, name: string, { selectsAll }: Case): Promise<void> {
  // The bar of the selected VMs reports a bulk action.
  if (selectsAll !== true) await page.waitForSelector(".task-panel :is(span.st.run, a[href^='/tasks/'], a[href*='schedule/'])");
  if (name.startsWith("createResource"))
    t.equal(await page.locator(".task-panel a[href^='/resources/']").count(), 1, "the panel links to the new resource");
}

async function checkForm(t: Test, name: string, one: Case): Promise<void> {
  const { wrong, fill = {}, would } = one;
  await one.before?.();
  const { index } = state;
  const at = one.at.replace("LAST", () => `t${Math.max(...[...state.tasks.keys()].map((id) => Number(id.slice(1))))}`);
  await openForm(page, { ...one, at });
  if (wrong !== undefined) {
    const before = fill[wrong[0]] ?? (await page.inputValue(`#form-${wrong[0]}`));
    await fillForm(page, { ...fill, [wrong[0]]: wrong[1] });
    await page.waitForSelector(`#form-${wrong[0]}-fault`);
    await fillForm(page, { [wrong[0]]: before });
  }
  await fillForm(page, fill);
  t.same((await sweepForm(page, "dialog[open]")).ignored, [], "every field changes the request");
  if (would !== null) await page.locator("dialog [role=status]", { hasText: would }).waitFor();
  t.equal(state.index, index, "the plan changes nothing");
  if (would !== null) t.equal(await page.locator("dialog [role=status] + .acts button.main").count(), 1, "it is above the button");
  if (["changeVm", "createResource firewall", "fenceNode", "initStorage", "scaleService"].includes(name))
    t.same(await findA11yProblems(page), []);
  await inspectDialog(t, page, name);
  const texts = await codeBlocks(page, "dialog");
  t.notMatch(texts.join(), SECRET);
  const byLines = [];
  for (const line of texts.filter((text) => !text.startsWith("curl"))) {
    let err = "";
    byLines.push({ line, asked: await askedBy(async () => ({ err } = await shell(line, SECRET)), true) });
    t.match(err, "it is only noted", line);
  }
  const earlierTasks = new Set(state.tasks.keys());
  const byClick = await askedBy(async () => {
    const button = await page.waitForSelector("dialog button.main");
    await button.click();
    await button.waitForElementState("hidden");
    if (one.selectsAll === true) await page.waitForSelector(".float[role=status]"); // a bulk form closes before it sends its request
  }, false);
  for (const { line, asked } of byLines) t.same(asked, byClick, line);
  const started = [...state.tasks.keys()].filter((id) => !earlierTasks.has(id));
  // A fence leaves the failovers to the cluster, and the Failovers page follows them.
  if (started.length > 0 && name !== "fenceNode")
    await page.waitForSelector(started.map((id) => `.task-panel a[href="/tasks/${id}"]`).join(", "));
  await checkResult(t, name, one);
  if (one.isLeft !== true) await cluster.settle();
  if (one.shows !== undefined) await page.locator("main", { hasText: one.shows }).waitFor();
  await one.after?.();
  await dismissTasks(page);
}

export async function testForms(group: FormGroup): Promise<void> {
  const { prepare, cases } = groups[group];
  await prepare?.();
  for (const [name, one] of Object.entries(cases))
    await t.test(name, (t) =>
      checkForm(t, name, one).catch(async (error: unknown) => t.error(error, name, { page: await page.innerText("body") })),
    );
}
