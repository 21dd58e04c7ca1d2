/**
 * Third-party clients of the API, installed into .lab/client-tools on first import. Import this module before test/support/real/private-network.ts, because
 * installing needs the network.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { cpSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CHECKOUT } from "../../scripts/lab/paths.ts";

const MANIFEST_DIR = join(import.meta.dirname, "client-tools");
export const TOOLS_DIR = join(CHECKOUT, ".lab", "client-tools");
const CONDA_PREFIX = join(TOOLS_DIR, "conda");
export const GRPCURL = join(CONDA_PREFIX, "bin", "grpcurl");

function installNpmPackages(): void {
  const lock = readFileSync(join(MANIFEST_DIR, "package-lock.json"), "utf8");
  const installed = join(TOOLS_DIR, "installed-lock.json");
  if (existsSync(installed) && readFileSync(installed, "utf8") === lock) return;
  cpSync(MANIFEST_DIR, TOOLS_DIR, { recursive: true });
  execFileSync("npm", ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"], { cwd: TOOLS_DIR });
  writeFileSync(installed, lock);
}

/** Neither Debian 12 nor grpcurl's authors package it. @returns why it is unavailable, or false */
function installGrpcurl(): string | false {
  if (existsSync(GRPCURL)) return false;
  if (spawnSync("micromamba", ["--version"]).status !== 0) return "needs micromamba to install grpcurl from conda-forge";
  execFileSync("micromamba", ["create", "-q", "-y", "-p", CONDA_PREFIX, "--override-channels", "-c", "conda-forge", "grpcurl"]);
  return false;
}

installNpmPackages();

/** For tap's `skip` option. */
export const grpcurlMissing = installGrpcurl();
