/** Debian's Chromium on the web page of a cluster in memory. Import test/support/real/private-network.ts before it. */
import { existsSync } from "node:fs";
import axeCore from "axe-core";
import { type Browser, chromium, type Locator, type Page, type Request } from "playwright-core";
import type tap from "tap";
import { userService } from "../../../src/api/access/user.ts";
import { writeUiBundle } from "../../../scripts/ui.ts";
import type { TestCluster } from "../api/cluster.ts";
import { startTestWeb } from "./server.ts";

/** The same engine as the full browser, for half the CPU time. */
const CHROMIUM = "/usr/bin/chromium-headless-shell";
const WAIT_MS = 60_000;
type Ends = Pick<typeof tap, "teardown">;

export interface Tab {
  page: Page;
  /** Errors of the console, refusals of the content security policy among them, failed requests, and requests to other servers. */
  complaints: string[];
}

export interface Viewport {
  width: number;
  dark: boolean;
}

export interface Site {
  origin: string;
  /** A new link that logs a browser in. */
  link(): Promise<string>;
  /** A browser at the overview, logged in unless it is to be a stranger's. */
  open(look?: Viewport, isKnown?: boolean): Promise<Tab>;
  /** Tabs that stay open follow every event, and slow the next tests down. */
  closeAll: () => Promise<void>;
}

/** @throws if it is not installed */
export async function startBrowser(t: Ends): Promise<Browser> {
  if (!existsSync(CHROMIUM)) throw new Error(`${CHROMIUM} is missing: node scripts/packages.ts`);
  const browser = await chromium.launch({
    executablePath: CHROMIUM,
    args: [
      "--disable-gpu",
      "--disable-quic",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
      "--no-first-run",
    ],
  });
  t.teardown(() => browser.close());
  return browser;
}

let bundle: Promise<string> | undefined;

/** Serves the page of this source tree, and starts a browser. */
export async function serveSite(t: Ends, cluster: TestCluster): Promise<Site> {
  const browser = await startBrowser(t);
  await (bundle ??= writeUiBundle("dist"));
  const { port } = await startTestWeb(t, cluster);
  const origin = `https://127.0.0.1:${port}`;
  const link = async (): Promise<string> => {
    const { url } = await userService.CreateLoginLink({}, cluster.as());
    return origin + new URL(url ?? "").pathname;
  };
  return {
    origin,
    link,
    async open(look, isKnown = true) {
      const tab = await newTab(browser, origin, look);
      await tab.page.goto(isKnown ? await link() : origin);
      await tab.page.waitForSelector("main h1");
      return tab;
    },
    closeAll: async () => void (await Promise.all(browser.contexts().map((context) => context.close()))),
  };
}

/** Runs in each page. The event stream counts only until its headers arrive. */
const COUNT_REQUESTS = `
  window.pendingRequests = new Set();
  for (const [owner, name] of [[window, "fetch"], [Response.prototype, "json"]]) {
    const original = owner[name];
    owner[name] = function (...args) {
      const call = { toString: () => name + " " + (args[0] ?? this.url) };
      pendingRequests.add(call);
      return original.apply(this, args).finally(() => pendingRequests.delete(call));
    };
  }`;

/**
 * Until the page has drawn all that it reads. Not every part shows that it is loading, and a part starts to load a frame after it appears.
 * @returns when that was, in ms since the navigation
 */
export async function waitForRender(page: Page): Promise<number> {
  return await page.evaluate<number>(`(async () => {
    const deadlineMs = performance.now() + ${WAIT_MS};
    let quietFrames = [];
    while (quietFrames.length < 3) {
      if (performance.now() > deadlineMs) throw new Error(location.href + " is still loading: " + ([...pendingRequests].join(", ") || document.querySelector("main")?.innerHTML.slice(0, 300)));
      await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
      const isQuiet = pendingRequests.size === 0 && document.querySelector("main h1") && !document.querySelector("[aria-busy]");
      quietFrames = isQuiet ? [...quietFrames, performance.now()] : [];
    }
    return quietFrames[0];
  })()`);
}

/** Opens a path as a link would, which takes a fifth of the time of loading the web UI again. */
export async function navigate(page: Page, path: string): Promise<void> {
  await page.evaluate(`history.pushState(null, "", ${JSON.stringify(path)}); dispatchEvent(new Event("popstate")); scrollTo(0, 0)`);
  await waitForRender(page);
}

/** What axe finds, with the elements, and whether the page scrolls sideways. */
export async function findA11yProblems(page: Page): Promise<string[]> {
  if (await page.evaluate("typeof axe === 'undefined'")) await page.evaluate(axeCore.source);
  const { violations } = await page.evaluate<{ violations: { id: string; nodes: { html: string }[] }[] }>(
    "axe.run({ resultTypes: ['violations'] })",
  );
  const fits = await page.evaluate<boolean>("document.documentElement.scrollWidth <= innerWidth");
  return [...violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html).join(" ")}`), ...(fits ? [] : ["scrolls sideways"])];
}

/** Fills in the open form, by field key. Lists are given as in the CLI: `web1, web2`, `app=web` or `tcp/22@10.0.0.0/8`. */
export async function fillForm(page: Page, values: Record<string, string>): Promise<void> {
  for (const [key, value] of Object.entries(values)) {
    const field = page.locator(`#form-${key}`);
    const type = await field.evaluate((element: { type: string }) => element.type);
    if (!(await field.isVisible())) await page.click("dialog summary:text-is('Advanced')");
    if (type === "fieldset") await fillList(field, value.split(", ").filter(Boolean));
    else if (type === "checkbox") await field.setChecked(value === "true");
    else if (type === "select-one") await field.selectOption(value);
    else await field.fill(value);
    for (const repeated of type === "password" ? await page.locator(`#form-${key}-repeated`).all() : []) await repeated.fill(value);
  }
}

async function fillList(list: Locator, items: readonly string[]): Promise<void> {
  const button = (name: RegExp): Locator => list.getByRole("button", { name });
  while ((await button(/^Remove/).count()) > 0)
    await button(/^Remove/)
      .first()
      .click();
  for (const item of items) {
    const row = list.locator(".row").last();
    if ((await button(/^Add rule/).count()) > 0) {
      const [, protocol = "", ports, source] = /^(\w+)(?:\/([^@]+))?(?:@(.+))?$/.exec(item)!;
      await button(/^Add rule/).click();
      await row.getByLabel("Protocol").selectOption(protocol);
      if (ports !== undefined) await row.getByLabel("Ports").fill(ports);
      if (source !== undefined) await row.getByLabel("Source").fill(source);
    } else if (item.includes("=")) {
      const [key = "", value = ""] = item.split("=");
      await button(/^New/).click();
      await row.getByLabel("Key").fill(key);
      await row.getByLabel("Value").fill(value);
    } else await list.locator("select").selectOption(item);
  }
}

/** The texts that can be copied, in that part of the page. */
export async function codeBlocks(page: Page, part: string): Promise<string[]> {
  return (await page.locator(`${part} .code`).allTextContents()).map((text) => text.replace(/Copy$/, ""));
}

export async function submitForm(page: Page, values: Record<string, string> = {}): Promise<void> {
  await fillForm(page, values);
  await page.click("dialog button.main");
  await page.locator("dialog button.main").waitFor({ state: "detached" });
}

/** Empties the task panel, which shows only the newest few tasks. */
export async function dismissTasks(page: Page): Promise<void> {
  await page.evaluate(`document.querySelector(".task-panel button")?.click()`);
}

export function isDryRun(request: Request): boolean {
  return request.url().includes("/v1/dry-run/") || /"(dryRun|validateOnly)":true/.test(request.postData() ?? "");
}

/** With cookies of its own. */
export async function newTab(browser: Browser, origin: string, { width, dark }: Viewport = { width: 1440, dark: false }): Promise<Tab> {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: { width, height: 900 },
    colorScheme: dark ? "dark" : "light",
    // axe would measure a colour that is on its way to another one.
    reducedMotion: "reduce",
  });
  context.setDefaultTimeout(WAIT_MS);
  await context.addInitScript(COUNT_REQUESTS);
  const page = await context.newPage();
  const complaints: string[] = [];
  page.on("console", (message) => {
    if (message.type() !== "error" || message.text().includes("the server responded with a status of")) return;
    complaints.push(`${message.text()} ${message.location().url}`);
  });
  page.on("response", (response) => {
    // It depends on timing whether a dry run sees a half-filled form, or is overtaken by the real request.
    if (isDryRun(response.request()) && [400, 404, 409].includes(response.status())) return;
    if (response.status() >= 400) complaints.push(`status ${response.status()} from ${response.url()}`);
  });
  page.on("pageerror", (error) => complaints.push(error.stack ?? error.message));
  page.on("request", (request) => {
    if (new URL(request.url()).origin !== origin) complaints.push(`request to ${request.url()}`);
  });
  return { page, complaints };
}

/** With ROOST_SCREENSHOTS=DIR, saves the window at the sizes of a small laptop and of a phone. */
export async function saveScreenshots(page: Page, name: string): Promise<void> {
  const directory = process.env["ROOST_SCREENSHOTS"];
  if (directory === undefined) return;
  const size = page.viewportSize()!;
  for (const width of [1366, 390]) {
    await page.setViewportSize({ width, height: 650 });
    await page.screenshot({ path: `${directory}/${name}-${width}.png` });
  }
  await page.setViewportSize(size);
}

/** Checks what holds for every dialog. With ROOST_SCREENSHOTS=DIR, it also saves it as it is, and wide and light. */
export async function inspectDialog(t: Pick<typeof tap, "ok" | "notMatch">, page: Page, name: string): Promise<void> {
  const dialog = page.locator("dialog[open]");
  await dialog.evaluate((element: { scrollTop: number }) => (element.scrollTop = 0));
  const frame = (await dialog.boundingBox())!;
  const button = (await dialog.locator("button.main").boundingBox())!;
  t.ok(button.y + button.height <= frame.y + frame.height, "the button is in view");
  t.notMatch((await dialog.locator("code:visible").allInnerTexts()).join("\n"), /^(roost |--)/m, "it shows no command or flag");
  const directory = process.env["ROOST_SCREENSHOTS"];
  if (directory === undefined) return;
  const size = page.viewportSize()!;
  for (const [colorScheme, width] of [
    ["light", 1440],
    ["dark", size.width],
  ] as const) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ ...size, width });
    await dialog.screenshot({ path: `${directory}/${colorScheme}/${name}.png` });
  }
}
