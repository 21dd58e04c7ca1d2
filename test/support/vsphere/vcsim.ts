/**
 * VMware's own simulator of ESXi and vCenter. Its first build takes a minute. Import this module before private-network.ts, because installing
 * its source needs the network.
 */
import { execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { CHECKOUT } from "../../../scripts/lab/paths.ts";
import { installPackages } from "../real/packages.ts";

const SOURCE = join(import.meta.dirname, "vcsim.go");
const GOPATH = "/usr/share/gocode";
const PROGRAM = join(CHECKOUT, ".lab", `vcsim-${createHash("sha256").update(readFileSync(SOURCE)).digest("hex").slice(0, 8)}`);

export const CREDENTIALS = { username: "root", password: "p<w&d" };

if (!existsSync(PROGRAM)) installPackages(["golang-go", "golang-github-vmware-govmomi-dev"]);

/** It serves plain HTTP. */
export async function startVcsim(kind: "esx" | "vcenter"): Promise<{ address: string; stop(): Promise<void> }> {
  if (!existsSync(PROGRAM)) {
    mkdirSync(join(CHECKOUT, ".lab"), { recursive: true });
    execFileSync("go", ["build", "-o", PROGRAM, SOURCE], { env: { ...process.env, GO111MODULE: "off", GOPATH, CGO_ENABLED: "0" } });
  }
  const server = spawn(PROGRAM, [kind], { stdio: ["pipe", "pipe", "ignore"] });
  const exited = once(server, "exit");
  const [line] = await Promise.race([once(server.stdout, "data"), exited.then(() => Promise.reject(new Error("vcsim did not start")))]);
  return {
    address: String(line).trim(),
    async stop() {
      server.stdin.end();
      await exited;
    },
  };
}
