/** Every driver has a level of maturity, and the help shows it. */
import t from "tap";
import { runProgram } from "../../src/cli/program.ts";
import { CLOUD_DRIVERS } from "../../src/model/cloud/cloud.ts";
import { FEATURES, MATURITY_LABELS } from "../../src/model/features.ts";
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
