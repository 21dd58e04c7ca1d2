/** In a real browser, each field of the forms that are not built from src/ui/forms changes the request. form-runner.ts sweeps the others. */
import "../support/real/private-network.ts";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { userService } from "../../src/api/access/user.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { navigate, serveSite } from "../support/web/browser.ts";
import { sweepForm } from "../support/web/sweep-form.ts";

t.setTimeout(300_000);
const PASSWORD = "a long enough password";
const cluster = await autoCluster(2, 8 * 1024);
await cluster.create({ db: 128 });
const web = await serveSite(t, cluster);
const { page } = await web.open();

interface HandWritten {
  /** Opens it, and fills in what it needs. */
  open: () => Promise<unknown>;
  within: string;
  fieldCount: number;
  /** It shows the request, which is faster to read. */
  showsRequest?: true;
}

async function fill(values: Record<string, string>): Promise<void> {
  for (const [id, text] of Object.entries(values)) await page.fill(`#${id}`, text);
}

const FORMS: Record<string, HandWritten> = {
  "pages/vm/create.tsx": { open: () => navigate(page, "/create?name=new&tab=curl"), within: "main", fieldCount: 20, showsRequest: true },
  "pages/images.tsx": {
    open: () => navigate(page, "/images").then(() => fill({ name: "new", source: "debian-13" })),
    within: "main section:has(#source)",
    fieldCount: 3,
  },
  "pages/vm/import.tsx": {
    async open() {
      const plan = {
        originalName: "old",
        originalNetworks: ["lan"],
        configurations: ["small"],
        blockers: [],
        lost: [],
        changed: [],
        kept: [],
      };
      await page.route("**/v1/vms/import", (route) => route.fulfill({ json: { plans: [plan], warnings: [] } }));
      await navigate(page, "/import");
      await fill({ url: "https://127.0.0.1/old.ova" });
      await page.waitForSelector("#network-0");
    },
    within: "main",
    fieldCount: 6,
  },
  "components/vm/definition-tab.tsx": {
    async open() {
      await navigate(page, "/vms/db?tab=definition");
      await page.click("text=Edit definition");
      await page.fill("textarea", "name: db\ncpus: 1\nmemory: 128MiB\ndescription: a");
    },
    within: "main",
    fieldCount: 1,
  },
  "pages/access/add-user.tsx": {
    async open() {
      const grants = { role: "admin", vdcs: {}, vms: {} };
      await userService.CreateUser({ name: "ann", description: "", grants, password: PASSWORD, requestId: "" }, cluster.as());
      await navigate(page, "/users");
      await page.click("main button:text-is('Add user')");
      await fill({ "form-name": "bob" });
    },
    within: "dialog[open]",
    fieldCount: 3,
  },
  "layout/login.tsx": {
    async open() {
      await page.context().clearCookies();
      await page.goto(`${web.origin}/account`);
      await fill({ user: "ann", password: PASSWORD });
    },
    within: "main",
    fieldCount: 2,
  },
  "pages/access/two-factor.tsx": {
    async open() {
      await page.press("#password", "Enter");
      await page.click("text=Set up two-factor");
      await fill({ "totp-password": PASSWORD, "totp-code": "1" });
    },
    within: ".two-factor",
    fieldCount: 2,
  },
};

t.test("every form that sends a change is listed", (t) => {
  const cwd = join(import.meta.dirname, "../../src/ui");
  const files = globSync("**/*.tsx", { cwd }).filter((file) => {
    const source = readFileSync(join(cwd, file), "utf8");
    return /<form\b/.test(source) && /\b(useSubmit|send)[(<]/.test(source);
  });
  t.same(files.toSorted(), ["components/form/dialog.tsx", ...Object.keys(FORMS)].toSorted());
  t.end();
});

for (const [file, { open, within, fieldCount, showsRequest }] of Object.entries(FORMS))
  t.test(file, async (t) => {
    await open();
    const { tried, ignored } = await sweepForm(page, within, { sends: !showsRequest });
    t.ok(tried >= fieldCount, `${tried} fields were tried`);
    t.same(ignored, []);
  });
