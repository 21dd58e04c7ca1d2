/** The forms for VMs and their snapshots, in a browser. */
// @area web
// @lane shared
import "../support/real/private-network.ts";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { cluster, groups, page, testForms, web } from "./form-runner.ts";

t.test("every form has a test case", (t) => {
  const folder = join(import.meta.dirname, "../../src/ui/forms");
  const texts = readdirSync(folder).flatMap((file) =>
    // keys.real.test.ts has the forms for keys, which only accept the right one. directory.real.test.ts has those that need a directory,
    // and transfers.real.test.ts those that copy a file.
    ["form.ts", "consents.ts", "vm-update.ts", "pairs.ts", "values.ts", "keys.ts", "directory.ts", "guest-files.ts"].includes(file)
      ? []
      : readFileSync(join(folder, file), "utf8"),
  );
  const forms = [...texts.join("\n").matchAll(/^export (?:async )?function (\w+)/gm)].map(([, name]) => name!);
  const names = Object.values(groups).flatMap(({ cases }) => Object.keys(cases));
  t.same([...new Set(names.map((name) => name.split(" ")[0]!))].toSorted(), forms.toSorted());
  t.end();
});

await testForms("vms");

t.test("a change is shown even if the read after its event got no response", async (t) => {
  const { store } = cluster;
  await page.goto(`${web.origin}/vms/shop1`);
  await page.getByRole("button", { name: "More" }).click();
  await page.route(/\/vms\?ids=/, (route) => route.abort(), { times: 1 });
  await store.propose({ type: "vm.protect", vmId: store.state.vmIdByName.get("shop1")!, protected: true }, { actor: "test" });
  await t.resolves(page.waitForSelector("button:text-is('Disable deletion protection')"));
});
