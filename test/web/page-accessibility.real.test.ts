/** Every page of the web UI in a real browser. The pages take turns between a desktop and a phone; the long tier tries both for each. */
import "../support/real/private-network.ts";
import { readFileSync } from "node:fs";
import t from "tap";
import { findA11yProblems, navigate, serveSite } from "../support/web/browser.ts";
import { createSampleCluster, LOOKS } from "./sample-cluster.ts";

/** Node cannot load JSX, so the table of pages is read as text. */
const ROUTES = readFileSync(new URL("../../src/ui/pages.tsx", import.meta.url), "utf8").matchAll(/^ {2}\{ path: "([^":]+)"/gm);

/** Every page, of things that are there and of things that are not. */
const PATHS = [
  ...Array.from(ROUTES, ([, path]) => path!).filter((path) => path !== "/files"),
  "/vms/web1",
  "/vms/reports?tab=where",
  "/vms/shop1?tab=hardware",
  "/vms/web1?tab=network",
  "/vms/web1?tab=definition",
  "/vms/web1?tab=history",
  "/vms/web1?tab=recovery",
  "/discovery/n1",
  "/vms/nobody",
  "/nodes/n2",
  "/nodes/nobody",
  "/what-if?do=fail n2; add 3 web1",
  "/files?backup=b0b0b0b0b0b0&path=/etc/nginx",
  "/usage?by=vm",
  "/vms/shop1?tab=recovery",
  "/vms/old",
  "/resources/firewall/web",
  "/resources/vdc/shop",
  "/activity?type=audit",
  "/activity?type=task&range=custom",
  "/tasks/t1",
  "/failovers/gone",
  "/nowhere",
];

t.setTimeout(590_000);
const web = await serveSite(t, await createSampleCluster());

t.test("no page has an axe, browser or content security policy violation, and none scrolls sideways", async (t) => {
  for (const [turn, look] of LOOKS.entries()) {
    const tab = await web.open(look);
    for (const path of PATHS.filter((_, i) => process.env["ROOST_LOOKS"] === "all" || i % LOOKS.length === turn)) {
      const name = `${path} ${look.width} ${look.dark ? "dark" : "light"}`;
      await navigate(tab.page, path);
      t.same(await findA11yProblems(tab.page), [], name);
      const broken = '[...document.querySelectorAll("td time")].filter((time) => time.getClientRects().length > 1).length';
      t.equal(await tab.page.evaluate(broken), 0, `${name} has each time of day on one line`);
    }
    t.same(tab.complaints, []);
  }
});
