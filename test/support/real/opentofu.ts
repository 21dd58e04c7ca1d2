/** Real OpenTofu. Import this module before private-network.ts, because installing it needs the network. */
import { type ChildProcess, execFile, execFileSync, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { shellQuote } from "../../../src/base/text/shell-quote.ts";
import type { Host, HostResult } from "./loopback-hosts.ts";

const CONDA_PREFIX = join(CHECKOUT, ".lab", "opentofu");
const TOFU = join(CONDA_PREFIX, "bin", "tofu");

/** Debian does not package it. @returns why it is unavailable, or false */
function installOpentofu(): string | false {
  if (existsSync(TOFU)) return false;
  if (spawnSync("micromamba", ["--version"]).status !== 0) return "needs micromamba to install OpenTofu from conda-forge";
  execFileSync("micromamba", ["create", "-q", "-y", "-p", CONDA_PREFIX, "--override-channels", "-c", "conda-forge", "opentofu"]);
  return false;
}

/** For tap's `skip` option. OpenTofu must not reach the internet. */
export const opentofuMissing =
  installOpentofu() || (Object.keys(networkInterfaces()).some((name) => name !== "lo") && "needs a network namespace of its own");

/** A directory with a configuration and its state, for a user who has run `roost terraform install`. */
export class Workspace {
  readonly directory: string;
  readonly #env: NodeJS.ProcessEnv;
  #child: ChildProcess | undefined;

  private constructor(directory: string, host: Host) {
    this.directory = directory;
    const PATH = `${directory}/bin:${process.env["PATH"]}`;
    this.#env = { PATH, HOME: directory, TMPDIR: directory, ROOST_DATA: host.data, CHECKPOINT_DISABLE: "1", TF_INPUT: "0" };
  }

  static async create(host: Host, name: string): Promise<Workspace> {
    const workspace = new Workspace(`${host.data}-${name}`, host);
    const roost = join(workspace.directory, "bin", "roost");
    await mkdir(join(workspace.directory, "bin"), { recursive: true });
    await writeFile(roost, `#!/bin/sh\nexec ${host.program.map(shellQuote).join(" ")} "$@"\n`, { mode: 0o755 });
    await workspace.write((await workspace.#run(roost, ["terraform", "install"])).out, "versions.tf");
    await workspace.must("init");
    return workspace;
  }

  async write(text: string, file = "main.tf"): Promise<void> {
    await writeFile(join(this.directory, file), text);
  }

  tofu(command: string, ...words: string[]): Promise<HostResult> {
    return this.#run(TOFU, [...command.split(" "), "-no-color", ...words]);
  }

  async must(command: string, ...words: string[]): Promise<string> {
    const { code, out, err } = await this.tofu(command, ...words);
    if (code !== 0) throw new Error(`tofu ${command} exited with ${code}\n${out}${err}`);
    return out;
  }

  /** Returns the plan and the progress. */
  async apply(text?: string): Promise<string> {
    if (text !== undefined) await this.write(text);
    return await this.must("apply", "-auto-approve");
  }

  /** Returns "" if there is nothing to do. */
  async plan(): Promise<string> {
    const { code, out, err } = await this.tofu("plan", "-detailed-exitcode");
    return code === 0 ? "" : out + err;
  }

  /** Applies the configuration, and presses Ctrl-C once the condition holds. */
  async interruptApply(waitUntilBusy: () => Promise<void>): Promise<HostResult> {
    const result = this.tofu("apply", "-auto-approve");
    await waitUntilBusy().finally(() => this.#child?.kill("SIGINT"));
    return await result;
  }

  #run(program: string, words: string[]): Promise<HostResult> {
    return new Promise((resolve) => {
      this.#child = execFile(program, words, { cwd: this.directory, env: this.#env, maxBuffer: 2 ** 28 }, (error, out, err) =>
        resolve({ code: error === null ? 0 : Number(error.code ?? -1), out, err }),
      );
    });
  }
}
