/** Every driver has a level of maturity, and only the less tested features are marked. */
import t from "tap";
import { readDocs } from "../../scripts/docs/site.ts";
import { runProgram } from "../../src/cli/program.ts";
import { CLOUD_DRIVERS } from "../../src/model/cloud/cloud.ts";
import { FEATURES, listPageNotes, MATURITY_LABELS } from "../../src/model/features.ts";
import { POOL_DRIVERS } from "../../src/model/pool/drivers.ts";
import { readGuide } from "../support/guide.ts";

async function readHelp(command: string): Promise<string> {
  let help = "";
  const print = (text: string): void => void (help += text);
  await runProgram([...command.split(" "), "--help"], {
    io: { out: print, err: print } as never,
    handlers: {} as never,
    listDir: async () => [],
  });
  return help;
}

t.test("each driver belongs to one feature", async (t) => {
  t.same(FEATURES.flatMap(({ drivers = [] }) => drivers).toSorted(), [...Object.keys(POOL_DRIVERS), ...CLOUD_DRIVERS].toSorted());
});

t.test("the help says which features are less tested", async (t) => {
  for (const { name, maturity, commands = [] } of FEATURES.filter((feature) => feature.maturity !== "real")) {
    t.not(commands.length, 0, name);
    for (const command of commands) t.match(await readHelp(command), `${name}: ${MATURITY_LABELS[maturity]}`, command);
  }
  for (const command of ["vm", "vm start", "backup"]) t.notMatch(await readHelp(command), "Maturity", command);
});

t.test("a guide has a note only for a feature that has met nothing but a simulator or an emulated host", async (t) => {
  for (const { name, maturity, guides } of FEATURES) {
    for (const guide of guides) {
      const note = `> ${name}: ${MATURITY_LABELS[maturity]}.`;
      t.equal(readGuide(guide).includes(note), maturity !== "real", `${guide}: ${name}`);
    }
  }
  t.same(listPageNotes("how-to/create-vms"), []);
  t.same(listPageNotes("how-to/backups"), ["Backup stores on NFS: tested only in emulated hosts."]);
});

t.test("no page of the manual, including the CLI's help, has a level of its own", async (t) => {
  const marked = [...readDocs()].filter(([path, text]) => path.endsWith(".md") && /\bexperimental\b/i.test(text.toString()));
  t.same(
    marked.map(([path]) => path),
    [],
  );
});
