/** Every driver has a level of maturity, the audits decide what is experimental, and the help shows both. */
import { readFileSync } from "node:fs";
import t from "tap";
import { runProgram } from "../../src/cli/program.ts";
import { CLOUD_DRIVERS } from "../../src/model/cloud/cloud.ts";
import { AUDIT_AREAS, FEATURES, MATURITY_LABELS } from "../../src/model/features.ts";
import { POOL_DRIVERS } from "../../src/model/pool/drivers.ts";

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
  t.notMatch(await readHelp("vm start"), "tested only");
});

t.test("an area is experimental unless its last audit ran on a lab and found nothing serious", async (t) => {
  const page = readFileSync(new URL("../../docs/development/audits.md", import.meta.url), "utf8");
  const audited = page
    .split("\n## ")
    .slice(1)
    .map((section) => {
      const [name, ...rows] = section.trim().split("\n");
      const [, , lab, serious] = rows.at(-1)!.split(" | ");
      return { name, isExperimental: lab !== "Yes" || serious !== "None" };
    });
  t.same(
    AUDIT_AREAS.map(({ name, isExperimental }) => ({ name, isExperimental })),
    audited,
  );
});

t.test("the help says which areas are experimental", async (t) => {
  for (const { name, isExperimental, commands } of AUDIT_AREAS)
    for (const command of commands) t.equal((await readHelp(command)).includes(`${name}: experimental`), isExperimental, command);
});
