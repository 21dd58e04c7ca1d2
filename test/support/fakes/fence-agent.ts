/** The fence agent of the tests (test/fencing/fixtures/fence_fake) in a folder of its own, and what it switches. */
import { chmodSync, copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { locateOwnFiles } from "../../../src/base/process/own-files.ts";

export interface FakeAgent {
  /** Has the program. */
  folder: string;
  /** The option `plug`. */
  plug: string;
  set(power: "on" | "off", fault: string | null): void;
  power(): "on" | "off";
  /** Actions it was asked for. */
  actions(): string[];
  remove(): void;
}

const etc = mkdtempSync(join(tmpdir(), "roost-etc-"));
process.env["ROOST_ETC"] = etc;
process.once("exit", () => rmSync(etc, { recursive: true }));

export function fakeAgent(): FakeAgent {
  const folder = mkdtempSync(join(tmpdir(), "roost-fence-"));
  // The only directory that the agent can write to.
  const { state } = locateOwnFiles("fence_fake");
  mkdirSync(state, { recursive: true });
  const plug = mkdtempSync(join(state, "plug-"));
  const program = join(folder, "fence_fake");
  copyFileSync(join(import.meta.dirname, "../../fencing/fixtures/fence_fake"), program);
  chmodSync(program, 0o755);
  const set: FakeAgent["set"] = (power, fault) => {
    writeFileSync(join(plug, "power"), `${power}\n`);
    writeFileSync(join(plug, "fault"), fault ?? "");
  };
  set("on", null);
  writeFileSync(join(plug, "asked"), "");
  return {
    folder,
    plug,
    set,
    power: () => (readFileSync(join(plug, "power"), "utf8").trim() === "off" ? "off" : "on"),
    actions: () => readFileSync(join(plug, "asked"), "utf8").split("\n").filter(Boolean),
    remove: () => rmSync(folder, { recursive: true }),
  };
}
