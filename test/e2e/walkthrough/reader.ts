/** Follows the steps of pages on a terminal: types their blocks, answers the prompts, and compares the output with what they promise. */
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import type { Test } from "tap";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { waitFor } from "../../../scripts/lab/wait.ts";
import { type Block, parseSteps } from "./pages.ts";
import type { Servers } from "./servers.ts";

const REPEAT_MS = 180_000;

export interface Adaptations {
  /** Applied in order, to each block and to its expected output. */
  substitutions: readonly (readonly [RegExp, string])[];
  /** Blocks that do not run, by a part of their text, with the reason. */
  skips: Readonly<Record<string, string>>;
  /** Blocks that may exit with an error, by a part of their text, with the reason. */
  failures: Readonly<Record<string, string>>;
}

/** The answer to each prompt. A pattern finds it in what earlier commands have printed. */
const ANSWERS: readonly (readonly [prompt: RegExp, answer: string | RegExp])[] = [
  [/\[y\/N\] $/, "y"],
  [/password[^\n]*: $/i, "correct horse battery"],
  [/Join token: $/, /roost1\.\S+/],
  [/Recovery key: $/i, /(?<=not on these hosts:\s+)\S+/],
];

export class Reader {
  readonly #servers: Servers;
  readonly #adaptations: Adaptations;
  #scrollback = "";

  constructor(servers: Servers, adaptations: Adaptations) {
    this.#servers = servers;
    this.#adaptations = adaptations;
  }

  /** Stops at the first step that fails, because the next ones build on it. */
  async follow(t: Test, page: string): Promise<void> {
    for (const step of parseSteps(await readFile(join(CHECKOUT, page), "utf8"))) {
      if (step.kind === "block") await this.#followBlock(t, step);
      else if (step.kind === "unplug") await this.#servers.unplug(step.node);
      else await this.#servers.powerOn(step.node);
    }
  }

  async #followBlock(t: Test, block: Block): Promise<void> {
    const skip = findReason(this.#adaptations.skips, block);
    if (skip !== undefined) return t.comment(`skipped, because ${skip}:\n${block.script}`);
    const beganMs = performance.now();
    const outputs = await Promise.all(block.machines.map((machine) => this.#runBlock(machine, block)));
    t.comment(`${block.machines.join(", ")} (${Math.round((performance.now() - beganMs) / 1_000)} s):\n${block.script}${outputs[0]}`);
    t.pass(block.script.split("\n")[0]!);
  }

  async #runBlock(machine: string, block: Block): Promise<string> {
    const script = this.#adapt(block.script);
    const expected = block.expected.map((text) => this.#adapt(text));
    const isExpected = (output: string): boolean =>
      expected.every((text) => output.replaceAll(/:?\s+/g, " ").includes(text.replaceAll(": ", " ")));
    let { code, output } = await this.#type(machine, script);
    if (block.repeats && !isExpected(output)) {
      const repeat = async (saw: (what: string) => void): Promise<boolean> => {
        ({ code, output } = await this.#type(machine, script.trimEnd().split("\n").at(-1)!));
        saw(output);
        return isExpected(output);
      };
      await waitFor(expected.join(" and "), repeat, REPEAT_MS, { everyMs: 2_000 });
    }
    if (code !== 0 && findReason(this.#adaptations.failures, block) === undefined)
      throw new Error(`exit code ${code} on ${machine}:\n${script}${output}`);
    if (!isExpected(output)) throw new Error(`${machine} did not print ${expected.join(" and ")}:\n${script}${output}`);
    return output;
  }

  #adapt(text: string): string {
    return this.#adaptations.substitutions.reduce((result, [pattern, replacement]) => result.replaceAll(pattern, replacement), text);
  }

  async #type(machine: string, script: string): Promise<{ code: number | null; output: string }> {
    // `set -e` ignores a failure on the left of `&&`.
    const strict = script.replaceAll(/^(.* && .*[^\\\n])$/gm, "$1 || exit");
    const terminal = this.#servers.getHost(machine).openTerminal(`set -e; stty cols 200; cd\n${strict}`);
    let screen = "";
    terminal.stdout.setEncoding("utf8").on("data", (text: string) => {
      screen += text;
      const answer = this.#findAnswer(stripVTControlCharacters(screen));
      if (answer !== undefined) terminal.stdin.write(`${answer}\r`);
    });
    const [code] = (await once(terminal, "close")) as [number | null];
    const output = stripVTControlCharacters(screen)
      .replaceAll(/\r+\n/g, "\n")
      .replaceAll(/[^\r\n]*\r/g, "");
    this.#scrollback += output;
    return { code, output };
  }

  #findAnswer(screen: string): string | undefined {
    const [, answer] = ANSWERS.find(([prompt]) => prompt.test(screen)) ?? [];
    return answer instanceof RegExp ? (answer.exec(this.#scrollback)?.[0] ?? "") : answer;
  }
}

function findReason(reasons: Readonly<Record<string, string>>, { script }: Block): string | undefined {
  return Object.entries(reasons).find(([text]) => script.includes(text))?.[1];
}
